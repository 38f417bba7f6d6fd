// Prints how timers and sockets behave, which must be the same in simulated and in real time.
//
// Each observation follows from the order of events, so a busy machine cannot change it.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"

	"tidegate"
)

func main() {
	tidegate.Run(func() {
		timers()
		deadlines()
		closing()
		serverClose()
		seen("end", true)
	})
}

func seen(name string, values ...any) {
	fmt.Fprintln(os.Stderr, append([]any{"SEEN", name}, values...)...)
}

// describe returns what a program can learn from an error, without its addresses.
func describe(err error) string {
	var failure *net.OpError
	if !errors.As(err, &failure) {
		return fmt.Sprint(err)
	}
	return fmt.Sprint(failure.Op, ":", failure.Err, ":", failure.Timeout(), ":", errors.Is(err, syscall.EPIPE))
}

func read(connection net.Conn, length int) string {
	_, err := connection.Read(make([]byte, length))
	return describe(err)
}

func write(connection net.Conn, text string) string {
	_, err := io.WriteString(connection, text)
	return describe(err)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// greeted dials as nats.go does, and completes the handshake.
func greeted() net.Conn {
	options := nats.Options{CustomDialer: &net.Dialer{}}
	if err := tidegate.Option()(&options); err != nil {
		log.Fatal(err)
	}
	connection := must(options.CustomDialer.Dial("tcp", strings.TrimPrefix(os.Getenv("NATS_URL"), "nats://")))
	lines := bufio.NewReader(connection)
	must(lines.ReadString('\n'))
	write(connection, "CONNECT {\"verbose\":false}\r\nPING\r\n")
	for must(lines.ReadString('\n')) != "PONG\r\n" {
	}
	return connection
}

func timers() {
	timer := time.NewTimer(time.Hour)
	wasPending := timer.Reset(time.Millisecond)
	<-timer.C
	ticker := time.NewTicker(time.Millisecond)
	<-ticker.C
	ticker.Stop()
	limited, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	<-limited.Done()
	seen("timers", wasPending, timer.Stop(), limited.Err())
}

func deadlines() {
	connection := greeted()
	defer connection.Close()
	_ = connection.SetReadDeadline(time.Now().Add(5 * time.Millisecond))
	// The server may send a PING first.
	_, err := io.ReadAll(connection)
	seen("read deadline", describe(err))

	_ = connection.SetReadDeadline(time.Time{})
	write(connection, "PING\r\n")
	first := read(connection, 1)
	_ = connection.SetDeadline(time.Now().Add(-time.Second))
	seen("expired with data", first, read(connection, 1), write(connection, "PING\r\n"))

	_ = connection.SetDeadline(time.Now().AddDate(1000, 0, 0))
	seen("distant deadline", read(connection, 1), write(connection, "PING\r\n"))
}

func closing() {
	connection := greeted()
	seen("empty read", read(connection, 0))
	time.AfterFunc(time.Millisecond, func() { _ = connection.Close() })
	_, err := io.ReadAll(connection)
	seen("closed", describe(err), write(connection, "PING\r\n"), describe(connection.Close()))
	seen("deadline after close", describe(connection.SetDeadline(time.Now())))

	connection = greeted()
	defer connection.Close()
	err = connection.(interface{ CloseWrite() error }).CloseWrite()
	late := write(connection, "PING\r\n")
	_, end := io.ReadAll(connection)
	seen("half close", err, late, end)
}

func serverClose() {
	connection := greeted()
	defer connection.Close()
	// The server closes a connection that sends headers without having asked for them.
	write(connection, "HPUB a 12 12\r\nNATS/1.0\r\n\r\n\r\n")
	_, err := io.ReadAll(connection)
	seen("server close", err, read(connection, 1), write(connection, "PING\r\n"))
}
