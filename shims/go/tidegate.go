// Package tidegate runs a NATS publisher in the simulated time of `tidegate sim --exec` and `tidegate hunt --exec`.
// Outside a simulation, it has no effect.
//
//	func main() { tidegate.Run(publish) }
//
//	func publish() {
//		connection, err := nats.Connect(os.Getenv("NATS_URL"), tidegate.Option())
//		...
//	}
package tidegate

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
)

// active is nil outside a simulation.
var active *simulator

// epoch is the date at which a simulation starts, for the server and for every shim.
var epoch = time.Unix(1_800_000_000, 0)

func isSimulated() bool {
	return os.Getenv("TIDEGATE_INPUT") != ""
}

// Run calls main. In a simulation, main runs in a [synctest] bubble, whose goroutines and clock stop when it returns.
func Run(main func()) {
	if !isSimulated() || (active != nil && isInBubble()) {
		main()
		return
	}
	if active != nil {
		active.refuse("called tidegate.Run twice; put both calls into one")
	}
	runtime.GOMAXPROCS(1)
	timer := earlyTimer()
	startSignalHandling()
	// These are from outside the bubble, so waiting for them stops its clock.
	joined, returned, forever := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		<-joined
		active.watchForDeadlock()
	}()
	// Only a test can start a bubble, and the testing package would parse the program's arguments.
	arguments := os.Args
	os.Args = arguments[:1]
	simulate := func(*testing.T) {
		os.Args = arguments
		time.Sleep(time.Until(epoch))
		active = join()
		close(joined)
		if timer != "" {
			active.refuse("created a timer or deadline before tidegate.Run, at " + timer + ", so it would run in real time; " +
				"create it inside Run")
		}
		confine()
		go func() {
			active.goroutines = runtime.NumGoroutine()
			main()
			active.end()
			close(returned)
			<-forever
		}()
		active.takeTurns()
	}
	test := testing.InternalTest{Name: "simulation", F: func(t *testing.T) { synctest.Test(t, simulate) }}
	go testing.Main(func(_, _ string) (bool, error) { return true, nil }, []testing.InternalTest{test}, nil, nil)
	<-returned
}

// Option makes a connection use the simulated network. Pass it to nats.Connect after all other options.
func Option() nats.Option {
	return func(options *nats.Options) error {
		if active != nil {
			options.CustomDialer = dialer{timeout: options.Timeout}
			options.SkipHostLookup = true
			// These would use Go's unseeded generator.
			options.NoRandomize = true
			options.ReconnectJitter = 0
		}
		return nil
	}
}

// Call is a kind of call of a fast publisher.
type Call string

// The calls that can be reported.
const (
	Add    Call = "add"
	Commit Call = "commit"
)

// Kind says what an error tells the application. The text of an error is never judged.
type Kind string

// The kinds of errors.
const (
	// Timeout means that no reply came in time.
	Timeout Kind = "timeout"
	// NoResponders means that no stream listens on the subject.
	NoResponders Kind = "no-responders"
	// UnknownBatch means that the server does not know the batch.
	UnknownBatch Kind = "unknown-batch"
	// Rejected means that the server refused or ended the batch.
	Rejected Kind = "rejected"
	// InDoubt means that the batch may or may not have been committed.
	InDoubt Kind = "in-doubt"
	// Other is none of these, such as a parse error.
	Other Kind = "other"
)

// Report tells the judges what a call returned. The count is the acknowledged sequence or final count that the
// application was given. An empty batch ID means the latest batch.
func Report(call Call, count uint64, err error, batchID string) {
	ReportKind(call, count, err, batchID, "")
}

// ReportKind is like [Report], with the kind of the error. It is ignored if it is empty or err is nil.
func ReportKind(call Call, count uint64, err error, batchID string, kind Kind) {
	ReportFrom("", call, count, err, batchID, kind)
}

// ReportFrom is like [ReportKind], for a wrapper that passes on the results of a client package unchanged. The source is
// the module path and version of that package, separated by a space. A hunt then recognises its known bugs.
func ReportFrom(source string, call Call, count uint64, err error, batchID string, kind Kind) {
	if active == nil {
		return
	}
	line, text := fmt.Sprintf("RETURN %s %s %d", call, cmp.Or(batchID, "-"), count), ""
	if err != nil {
		// An empty body would mean success.
		text = cmp.Or(err.Error(), "error")
		if kind != "" {
			line += " " + string(kind)
		}
	}
	active.lock()
	defer active.mutex.Unlock()
	if source != active.source {
		active.source = source
		active.send(strings.TrimSpace("PACKAGE "+source) + "\n")
	}
	active.send(fmt.Sprintf("%s %d\n%s", line, len(text), text))
}
