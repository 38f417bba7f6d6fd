package tidegate

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"runtime"
	"slices"
	"syscall"
	"time"
)

const (
	never = time.Duration(math.MaxInt64)
	// firstLocalPort is the first of the local ports that Linux assigns.
	firstLocalPort = 32768
)

// dialer connects to the simulated server, whatever the address.
type dialer struct {
	timeout time.Duration
}

func (d dialer) Dial(_, _ string) (net.Conn, error) {
	active.lock()
	defer active.mutex.Unlock()
	active.lastID++
	c := &connection{id: active.lastID, deadline: never, writeDeadline: never}
	// Nobody can wait for a mutex that a program's only goroutine holds, so the clock can keep up with the server's.
	c.pausesClock = c.id > 1 || runtime.NumGoroutine() > active.goroutines
	if d.timeout > 0 {
		c.deadline = active.now() + d.timeout
	}
	active.connections = append(active.connections, c)
	active.send(fmt.Sprintf("DIAL %d\n", c.id))
	if err := c.await("dial", func() bool { return c.isOpen }); err != nil {
		c.close()
		return nil, err
	}
	c.deadline = never
	return c, nil
}

// connection is a simulated TCP connection. Writes never block. The simulator's mutex guards its fields.
type connection struct {
	id     int
	isOpen bool
	// pausesClock holds until the handshake is over.
	pausesClock bool
	unread      bytes.Buffer
	// deadline applies to reads, and is in the simulator's time.
	deadline   time.Duration
	hasExpired bool
	// writeDeadline needs no timer, because writes never block.
	writeDeadline time.Duration
	isClosed      bool
	isShutDown    bool
	// err is why the connection ended.
	err error
}

func (c *connection) deliver(verb string, data []byte) {
	switch {
	case verb == "OPEN":
		c.isOpen = true
	case verb == "DATA":
		c.unread.Write(data)
		c.pausesClock = c.pausesClock && string(data) != "PONG\r\n"
	case verb == "END":
		c.err = io.EOF
	case c.isOpen:
		c.err = c.failure("read", os.NewSyscallError("read", syscall.ECONNRESET))
	default:
		c.err = c.failure("dial", os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}
	active.changed.Broadcast()
}

func (c *connection) expire(now time.Duration) {
	if c.deadline <= now {
		c.deadline, c.hasExpired = never, true
		active.changed.Broadcast()
	}
}

// failure wraps an error as the net package does.
func (c *connection) failure(operation string, err error) error {
	return &net.OpError{Op: operation, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

// await blocks until ready returns true, the connection ends or its deadline expires. As with a real socket, an
// expired deadline also hides the data that has arrived.
func (c *connection) await(operation string, ready func() bool) error {
	for {
		switch {
		case c.isClosed:
			return c.failure(operation, net.ErrClosed)
		case c.hasExpired:
			return c.failure(operation, os.ErrDeadlineExceeded)
		case ready():
			return nil
		case c.err != nil:
			return c.err
		}
		active.changed.Wait()
	}
}

func (c *connection) close() {
	c.isClosed = true
	active.connections = slices.DeleteFunc(active.connections, func(other *connection) bool { return other == c })
	active.send(fmt.Sprintf("CLOSE %d\n", c.id))
	active.changed.Broadcast()
}

func (c *connection) Read(buffer []byte) (int, error) {
	active.lock()
	defer active.mutex.Unlock()
	if len(buffer) == 0 && !c.isClosed {
		return 0, nil
	}
	if err := c.await("read", func() bool { return c.unread.Len() > 0 }); err != nil {
		return 0, err
	}
	return c.unread.Read(buffer)
}

func (c *connection) Write(data []byte) (int, error) {
	active.lock()
	defer active.mutex.Unlock()
	switch {
	case c.isClosed:
		return 0, c.failure("write", net.ErrClosed)
	case c.writeDeadline <= active.now():
		return 0, c.failure("write", os.ErrDeadlineExceeded)
	case c.isShutDown, c.err != nil && c.err != io.EOF:
		return 0, c.failure("write", os.NewSyscallError("write", syscall.EPIPE))
	case c.err == io.EOF:
		// The first write after the server's close succeeds, and provokes a reset.
		c.isShutDown = true
		return len(data), nil
	}
	active.send(fmt.Sprintf("WRITE %d %d\n%s", c.id, len(data), data))
	return len(data), nil
}

// CloseWrite ends the program's side of the connection, like that of [net.TCPConn].
func (c *connection) CloseWrite() error {
	return c.ifOpen("close", func() {
		c.isShutDown = true
		active.send(fmt.Sprintf("SHUTDOWN %d\n", c.id))
	})
}

func (c *connection) Close() error {
	return c.ifOpen("close", c.close)
}

func (c *connection) SetReadDeadline(at time.Time) error {
	return c.ifOpen("set", func() {
		c.deadline, c.hasExpired = deadlineAt(at), false
		c.expire(active.now())
	})
}

func (c *connection) SetWriteDeadline(at time.Time) error {
	return c.ifOpen("set", func() { c.writeDeadline = deadlineAt(at) })
}

func (c *connection) SetDeadline(at time.Time) error {
	return cmp.Or(c.SetReadDeadline(at), c.SetWriteDeadline(at))
}

func (c *connection) LocalAddr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: firstLocalPort + c.id}
}

func (*connection) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1} }

// ifOpen runs action with the mutex, unless the program has closed the connection.
func (c *connection) ifOpen(operation string, action func()) error {
	active.lock()
	defer active.mutex.Unlock()
	if c.isClosed {
		return c.failure(operation, net.ErrClosed)
	}
	action()
	return nil
}

// deadlineAt converts a deadline to the simulator's time.
func deadlineAt(at time.Time) time.Duration {
	now := active.now()
	if at.IsZero() || time.Until(at) > never-now {
		return never
	}
	return now + time.Until(at)
}
