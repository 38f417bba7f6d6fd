// TCP sockets as lockstep frames. They sit below TCPConn, because nats-server checks for that type.

package net

import (
	"context"
	"internal/poll"
	"internal/stringslite"
	"os"
	"syscall"
	"time"
)

const (
	// lockstepFirstPort is the first of the local ports that Linux assigns, and lockstepPorts is their number.
	lockstepFirstPort = 32768
	lockstepPorts     = 28232
	// lockstepProgramPort is the port of the NATS_URL that a user's program is given.
	lockstepProgramPort = 1
)

// A lockstepSocket is a connection or a listener. A port is its whole address.
type lockstepSocket struct {
	id                    int
	localPort, remotePort int
	isOpen                bool
	isClosed              bool
	isShutDown            bool
	unread                []byte
	// end is why the connection ended. Reads return it after the unread bytes.
	end                         error
	backlog                     []*lockstepSocket
	readDeadline, writeDeadline time.Time
	// changed is closed by the next change, if a goroutine waits for one.
	changed chan struct{}
}

var (
	lockstepSockets = map[int]*lockstepSocket{}
	lockstepLastID  int
)

func newLockstepSocket(id int) *lockstepSocket {
	lockstepPin()
	defer lockstepUnpin()
	socket := &lockstepSocket{id: id}
	lockstepSockets[id] = socket
	return socket
}

// lockstepOpen takes the place of socket: it listens at local, or dials remote.
func lockstepOpen(ctx context.Context, network string, local, remote sockaddr) (*netFD, error) {
	if !stringslite.HasPrefix(network, "tcp") {
		return nil, os.NewSyscallError("socket", syscall.EPROTONOSUPPORT)
	}
	lockstepLastID++
	socket := newLockstepSocket(lockstepLastID)
	socket.localPort = lockstepFirstPort + socket.id%lockstepPorts
	if remote == nil {
		socket.listen(local.(*TCPAddr).Port)
	} else if err := socket.dial(ctx, remote.(*TCPAddr)); err != nil {
		socket.close()
		return nil, err
	}
	return socket.descriptor(), nil
}

// listen announces a server's listener. That of a user's program, such as a metrics endpoint, never gets a client.
func (s *lockstepSocket) listen(port int) {
	if port != 0 {
		s.localPort = port
	}
	if lockstep.isServer {
		lockstep.send("LISTEN", s.id, s.localPort)
	}
}

func (s *lockstepSocket) dial(ctx context.Context, remote *TCPAddr) error {
	s.remotePort = remote.Port
	switch {
	case lockstep.isServer:
		lockstep.send("DIAL", s.id, remote.Port)
	case remote.Port == lockstepProgramPort && remote.IP.IsLoopback():
		lockstep.send("DIAL", s.id)
	default:
		lockstep.escape("connected to " + remote.String() + ", which is not NATS_URL")
	}
	for !s.isOpen {
		if s.end != nil {
			return os.NewSyscallError("connect", syscall.ECONNREFUSED)
		}
		if err := ctx.Err(); err != nil {
			return mapErr(err)
		}
		s.await(time.Time{}, ctx.Done())
	}
	return nil
}

func (s *lockstepSocket) descriptor() *netFD {
	loopback := IPv4(127, 0, 0, 1)
	fd := &netFD{lockstep: s, pfd: poll.FD{Sysfd: -1}, family: syscall.AF_INET, sotype: syscall.SOCK_STREAM, net: "tcp"}
	fd.laddr = &TCPAddr{IP: loopback, Port: s.localPort}
	if s.remotePort != 0 {
		fd.raddr = &TCPAddr{IP: loopback, Port: s.remotePort}
	}
	return fd
}

// await blocks until the socket changes, the deadline expires or cancelled is closed.
func (s *lockstepSocket) await(deadline time.Time, cancelled <-chan struct{}) {
	lockstepPin()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	changed := s.changed
	lockstepUnpin()
	var expired <-chan time.Time
	if !deadline.IsZero() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-changed:
	case <-expired:
	case <-cancelled:
	}
}

func (s *lockstepSocket) notify() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// usable returns why an operation with this deadline must fail, or nil.
func (s *lockstepSocket) usable(deadline time.Time) error {
	if s.isClosed {
		return ErrClosed
	}
	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (s *lockstepSocket) accept() (*netFD, error) {
	for {
		if err := s.usable(s.readDeadline); err != nil {
			return nil, err
		}
		if len(s.backlog) > 0 {
			accepted := s.backlog[0]
			s.backlog = s.backlog[1:]
			return accepted.descriptor(), nil
		}
		s.await(s.readDeadline, nil)
	}
}

func (s *lockstepSocket) read(destination []byte) (int, error) {
	for {
		if err := s.usable(s.readDeadline); err != nil {
			return 0, err
		}
		if len(s.unread) > 0 || len(destination) == 0 {
			copied := copy(destination, s.unread)
			s.unread = s.unread[copied:]
			return copied, nil
		}
		if s.end != nil {
			return 0, s.end
		}
		s.await(s.readDeadline, nil)
	}
}

func (s *lockstepSocket) write(data []byte) (int, error) {
	written, err := s.writeBuffers(&Buffers{data})
	return int(written), err
}

// writeBuffers never blocks.
func (s *lockstepSocket) writeBuffers(buffers *Buffers) (int64, error) {
	lockstepPin()
	defer lockstepUnpin()
	if err := s.usable(s.writeDeadline); err != nil {
		return 0, err
	}
	if s.isShutDown {
		return 0, os.NewSyscallError("write", syscall.EPIPE)
	}
	length := 0
	for _, data := range *buffers {
		length += len(data)
	}
	lockstep.send("WRITE", s.id, length)
	for _, data := range *buffers {
		lockstep.unsent = append(lockstep.unsent, data...)
	}
	buffers.consume(int64(length))
	return int64(length), nil
}

func (s *lockstepSocket) closeWrite() error {
	if s.isClosed {
		return ErrClosed
	}
	s.isShutDown = true
	lockstep.send("SHUTDOWN", s.id)
	return nil
}

func (s *lockstepSocket) close() error {
	if s.isClosed {
		return ErrClosed
	}
	s.isClosed = true
	delete(lockstepSockets, s.id)
	lockstep.send("CLOSE", s.id)
	for _, waiting := range s.backlog {
		waiting.close()
	}
	s.notify()
	return nil
}

func (s *lockstepSocket) setReadDeadline(deadline time.Time) error {
	s.readDeadline = deadline
	s.notify()
	return nil
}

func (s *lockstepSocket) setWriteDeadline(deadline time.Time) error {
	s.writeDeadline = deadline
	return nil
}

func (s *lockstepSocket) setDeadline(deadline time.Time) error {
	s.writeDeadline = deadline
	return s.setReadDeadline(deadline)
}
