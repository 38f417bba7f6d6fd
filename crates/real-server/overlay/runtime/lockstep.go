// The simulated clock, randomness and signals of a process in lockstep with tidegate.

package runtime

import (
	"internal/strconv"
	_ "unsafe" // for go:linkname
)

// lockstepSignalBacklog is how many signals may wait for os/signal. tidegate sends at most a few per turn.
const lockstepSignalBacklog = 16

var (
	// lockstepOrigin is the Unix time at which the process started, in nanoseconds.
	lockstepOrigin int64
	// lockstepWaiter is the goroutine that ends the turn once no other can run.
	lockstepWaiter guintptr
	// lockstepSignals holds the signals that os/signal has yet to receive.
	lockstepSignals chan uint32
)

// lockstepSetUp seeds the thread and sets the clock. It runs before the first goroutine.
func lockstepSetUp() {
	seed, _ := strconv.ParseUint(gogetenv("TIDEGATE_SEED"), 10, 64)
	thread := getg().m
	thread.chacha8.Init64([4]uint64{seed})
	thread.cheaprand = rand()
	if origin, err := strconv.ParseInt(gogetenv("TIDEGATE_EPOCH"), 10, 64); err == nil {
		faketime = origin
	}
	lockstepOrigin = faketime
}

// lockstepWake returns the goroutine that ends the turn. The scheduler calls it when nothing else can run.
func lockstepWake() *g {
	waiter := lockstepWaiter.ptr()
	lockstepWaiter = 0
	return waiter
}

// lockstepAwaitIdle blocks until every other goroutine waits. It returns the time of the next timer, if there is one.
//
//go:linkname lockstepAwaitIdle net.lockstepAwaitIdle
func lockstepAwaitIdle() (next int64, hasTimer bool) {
	lockstepWaiter.set(getg())
	gopark(nil, nil, waitReasonIOWait, traceBlockNet, 1)
	when := timeSleepUntil()
	return max(when, faketime+1) - lockstepOrigin, when != maxWhen
}

// lockstepPin keeps the current goroutine running until lockstepUnpin. Otherwise any allocation may make it wait for the
// garbage collector, and let others run.
//
//go:linkname lockstepPin net.lockstepPin
func lockstepPin() {
	acquirem()
}

//go:linkname lockstepUnpin net.lockstepUnpin
func lockstepUnpin() {
	releasem(getg().m)
}

//go:linkname lockstepSetClock net.lockstepSetClock
func lockstepSetClock(now int64) {
	faketime = lockstepOrigin + now
}

//go:linkname lockstepRaise net.lockstepRaise
func lockstepRaise(signal uint32) {
	select {
	case lockstepSignalQueue() <- signal:
	default:
	}
}

func lockstepSignalQueue() chan uint32 {
	lockstepPin()
	defer lockstepUnpin()
	if lockstepSignals == nil {
		lockstepSignals = make(chan uint32, lockstepSignalBacklog)
	}
	return lockstepSignals
}
