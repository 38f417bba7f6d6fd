package tidegate

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"os"
	"runtime"
	"runtime/metrics"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"
)

// version is that of the protocol in docs/internals/lockstep.md.
const version = 1

// simulator takes turns with tidegate, and maps its time to the bubble's clock.
//
// The bubble's clock advances only when every goroutine is durably blocked, which waiting for a mutex is not. nats.go
// holds its connection's mutex throughout a handshake, so the clock is paused for as long as one is in progress.
type simulator struct {
	input  *bufio.Reader
	output *os.File
	start  time.Time
	// outputs wakes takeTurns when the program has sent something.
	outputs chan struct{}
	// goroutines is their number when the program starts.
	goroutines int
	// These tell watchForDeadlock what the bubble is doing.
	turns                 atomic.Uint64
	isReceiving, hasEnded atomic.Bool

	mutex       sync.Mutex
	changed     *sync.Cond
	paused      time.Duration
	turnStart   time.Duration
	hasSentTime bool
	connections []*connection
	lastID      int
	// source is the package that the last reported call returned from.
	source string
}

// turn is the content of the frames that start one.
type turn struct {
	verb       string
	id         int
	data       []byte
	now, until time.Duration
}

// join greets the simulator and waits for the first turn.
func join() *simulator {
	input, err := os.Open(os.Getenv("TIDEGATE_INPUT"))
	check(err)
	output, err := os.OpenFile(os.Getenv("TIDEGATE_OUTPUT"), os.O_WRONLY, 0)
	check(err)
	// Fd makes a file blocking, which spares a turn the network poller.
	input.Fd()
	s := &simulator{input: bufio.NewReader(input), output: output, start: time.Now(), outputs: make(chan struct{}, 1)}
	s.changed = sync.NewCond(&s.mutex)
	check(write(s.output, fmt.Sprintf("HELLO %d\n", version)))
	s.receive()
	return s
}

func check(err error) {
	if err != nil {
		log.Fatal("tidegate: ", err)
	}
}

func (s *simulator) takeTurns() {
	for s.settle(); ; {
		s.mutex.Lock()
		s.send("IDLE unknown\n")
		s.mutex.Unlock()

		next := s.receive()
		s.advance(next.now, nil)
		s.deliver(next)
		s.settle()
		if next.until > next.now {
			s.advance(next.until, s.outputs)
			s.settle()
		}
	}
}

func (s *simulator) receive() (next turn) {
	s.turns.Add(1)
	s.isReceiving.Store(true)
	defer s.isReceiving.Store(false)
	for {
		line, err := s.input.ReadString('\n')
		check(err)
		var verb string
		var first, second int64
		// Some frames have only one number.
		_, _ = fmt.Sscan(line, &verb, &first, &second)
		if verb == "RUN" {
			next.now, next.until = time.Duration(first), time.Duration(second)
			break
		}
		next.verb, next.id, next.data = verb, int(first), make([]byte, second)
		_, err = io.ReadFull(s.input, next.data)
		check(err)
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.turnStart, s.hasSentTime = next.now, false
	select {
	case <-s.outputs:
	default:
	}
	return next
}

// advance moves the clock to target, unless a deadline or a signal on interrupt comes first.
func (s *simulator) advance(target time.Duration, interrupt <-chan struct{}) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if interrupt != nil {
		if s.hasSentTime {
			return
		}
		for _, c := range s.connections {
			target = min(target, c.deadline)
		}
	}
	switch distance := target - s.now(); {
	case distance <= 0:
	case s.inHandshake():
		s.paused += distance
	default:
		timer := time.NewTimer(distance)
		s.mutex.Unlock()
		select {
		case <-timer.C:
		case <-interrupt:
			timer.Stop()
		}
		s.mutex.Lock()
	}
	for _, c := range s.connections {
		c.expire(s.now())
	}
}

func (s *simulator) deliver(next turn) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if index := slices.IndexFunc(s.connections, func(c *connection) bool { return c.id == next.id }); index >= 0 {
		s.connections[index].deliver(next.verb, next.data)
	}
}

// settle returns when every other goroutine waits.
func (s *simulator) settle() {
	runnable := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	for {
		runtime.Gosched()
		if metrics.Read(runnable); runnable[0].Value.Uint64() == 0 {
			break
		}
	}
	s.mutex.Lock()
	isPaused := s.inHandshake()
	s.mutex.Unlock()
	if !isPaused {
		// This also waits for system calls and the timers that are due.
		synctest.Wait()
	}
}

// end announces the time at which the program ends, and keeps the mutex so that nothing more is sent. The turn lasts
// until the process exits.
func (s *simulator) end() {
	s.mutex.Lock()
	s.send("")
	s.hasEnded.Store(true)
}

// lock takes the mutex for a goroutine of the program.
func (s *simulator) lock() {
	if !isInBubble() {
		s.refuse("used a connection outside tidegate.Run; move that code, and any goroutine that it starts, into Run")
	}
	s.mutex.Lock()
}

// The methods below need the mutex.

func (s *simulator) now() time.Duration {
	return time.Since(s.start) + s.paused
}

func (s *simulator) inHandshake() bool {
	return slices.ContainsFunc(s.connections, func(c *connection) bool { return c.pausesClock })
}

// send writes a frame at once, because os.Exit would lose a buffer.
func (s *simulator) send(frame string) {
	if !s.hasSentTime {
		s.hasSentTime = true
		frame = fmt.Sprintf("TIME %d\n%s", max(s.now(), s.turnStart), frame)
		select {
		case s.outputs <- struct{}{}:
		default:
		}
	}
	check(write(s.output, frame))
}
