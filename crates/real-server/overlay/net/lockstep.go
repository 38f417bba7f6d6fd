// The lockstep protocol, which docs/internals/lockstep.md specifies. A server speaks version 2 on its standard input
// and output, and a user's program speaks version 1.
// The process has one thread and is never preempted. Code that allocates while it changes shared state pins its goroutine.

package net

import (
	"internal/runtime/exithook"
	"internal/stringslite"
	"io"
	"os"
	"strconv"
	"syscall"
)

// These are implemented in the runtime.
func lockstepAwaitIdle() (next int64, hasTimer bool)
func lockstepPin()
func lockstepUnpin()
func lockstepSetClock(now int64)
func lockstepRaise(signal uint32)

// lockstepPipes is the connection to tidegate.
type lockstepPipes struct {
	isServer      bool
	input, output int
	unsent        []byte
	// unread is the rest of buffer. The buffer is fixed, so that allocations do not depend on how the pipe splits bytes.
	unread []byte
	buffer [1 << 16]byte
}

// A lockstepFrame is the line of a frame from tidegate.
type lockstepFrame struct {
	verb    string
	numbers [3]int
}

var lockstep lockstepPipes

func init() {
	lockstep.open()
	exithook.Add(exithook.Hook{F: lockstep.flush, RunOnFailure: true})
	lockstep.startTurn()
	go lockstep.takeTurns()
}

func (p *lockstepPipes) open() {
	p.isServer = syscall.LockstepIsServer()
	if p.isServer {
		// A process in a busy loop would never notice the end of its input.
		syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_PDEATHSIG, uintptr(syscall.SIGKILL), 0)
		p.input = syscall.Stdin
		p.output, _ = syscall.Dup(syscall.Stdout)
		syscall.Dup3(syscall.Stderr, syscall.Stdout, 0)
		p.send("HELLO", 2)
		return
	}
	var inputError, outputError error
	p.input, inputError = syscall.Open(os.Getenv("TIDEGATE_INPUT"), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	p.output, outputError = syscall.Open(os.Getenv("TIDEGATE_OUTPUT"), syscall.O_WRONLY|syscall.O_CLOEXEC, 0)
	if inputError != nil || outputError != nil {
		os.Stderr.WriteString("this program was built with --go-overlay, so it runs only under tidegate's --exec\n")
		syscall.Exit(2)
	}
	p.send("HELLO", 1)
}

func (p *lockstepPipes) takeTurns() {
	for {
		if next, hasTimer := lockstepAwaitIdle(); hasTimer {
			p.send("IDLE", int(next))
		} else {
			p.send("IDLE never")
		}
		p.startTurn()
	}
}

// startTurn sends the output of the last turn and applies the input of the next. It blocks the whole process.
func (p *lockstepPipes) startTurn() {
	lockstepPin()
	defer lockstepUnpin()
	p.flush()
	for {
		switch frame := p.readFrame(); frame.verb {
		case "RUN":
			lockstepSetClock(int64(frame.numbers[0]))
			return
		case "SIGNAL":
			lockstepRaise(uint32(frame.numbers[0]))
		default:
			p.deliver(frame)
		}
	}
}

func (p *lockstepPipes) deliver(frame lockstepFrame) {
	socket := lockstepSockets[frame.numbers[0]]
	if socket == nil {
		// The process has closed it, and the frame must still be consumed.
		socket = &lockstepSocket{isClosed: true}
	}
	switch frame.verb {
	case "ACCEPT":
		accepted := newLockstepSocket(frame.numbers[1])
		accepted.localPort, accepted.remotePort = socket.localPort, frame.numbers[2]
		socket.backlog = append(socket.backlog, accepted)
		if socket.isClosed {
			accepted.close()
		}
	case "OPEN":
		socket.isOpen = true
	case "DATA":
		start := len(socket.unread)
		socket.unread = append(socket.unread, make([]byte, frame.numbers[1])...)
		p.read(socket.unread[start:])
	case "END":
		socket.end = io.EOF
	case "RESET":
		socket.end = os.NewSyscallError("read", syscall.ECONNRESET)
	}
	socket.notify()
}

func (p *lockstepPipes) readFrame() lockstepFrame {
	var line [96]byte
	length := 0
	for {
		p.read(line[length : length+1])
		if line[length] == '\n' {
			break
		}
		length++
	}
	var frame lockstepFrame
	var words string
	frame.verb, words, _ = stringslite.Cut(string(line[:length]), " ")
	for index := range frame.numbers {
		var word string
		if word, words, _ = stringslite.Cut(words, " "); word != "" {
			frame.numbers[index], _ = strconv.Atoi(word)
		}
	}
	return frame
}

// read fills destination, or exits at the end of the input.
func (p *lockstepPipes) read(destination []byte) {
	for len(destination) > 0 {
		if len(p.unread) == 0 {
			length, err := syscall.Read(p.input, p.buffer[:])
			if err == syscall.EINTR {
				continue
			}
			if length <= 0 {
				syscall.Exit(0)
			}
			p.unread = p.buffer[:length]
		}
		copied := copy(destination, p.unread)
		destination, p.unread = destination[copied:], p.unread[copied:]
	}
}

// send queues the line of a frame.
func (p *lockstepPipes) send(verb string, numbers ...int) {
	lockstepPin()
	defer lockstepUnpin()
	p.unsent = append(p.unsent, verb...)
	for _, number := range numbers {
		p.unsent = strconv.AppendInt(append(p.unsent, ' '), int64(number), 10)
	}
	p.unsent = append(p.unsent, '\n')
}

func (p *lockstepPipes) flush() {
	for rest := p.unsent; len(rest) > 0; {
		written, err := syscall.Write(p.output, rest)
		if err == syscall.EINTR {
			continue
		}
		if err != nil {
			syscall.Exit(1)
		}
		rest = rest[written:]
	}
	p.unsent = p.unsent[:0]
}

// escape ends the run of a user's program, which did something that cannot be simulated.
func (p *lockstepPipes) escape(what string) {
	lockstepPin()
	defer lockstepUnpin()
	p.send("ESCAPE", len(what))
	p.unsent = append(p.unsent, what...)
	p.flush()
	syscall.Exit(1)
}
