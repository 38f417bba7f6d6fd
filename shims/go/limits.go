package tidegate

import (
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"time"
)

// This file detects what a bubble cannot simulate, so that the run ends with an error instead of a wrong verdict.

const (
	overlayRemedy = "or remove Run and pass --go-overlay"
	// stuckInterval is how long a turn may make no progress before its goroutines are inspected.
	stuckInterval = 500 * time.Millisecond
	// stoppedTimers exceeds a third of the timers that any program is likely to have before Run.
	stoppedTimers = 1_000
	// maxStackBytes holds the stacks of about ten thousand goroutines.
	maxStackBytes = 8 << 20
)

// usualProfileRate is restored when the simulation starts.
var usualProfileRate = runtime.MemProfileRate

func init() {
	if isSimulated() {
		// The runtime does not list its timers, but a complete heap profile shows them.
		runtime.MemProfileRate = 1
	}
}

// refuse ends the run with an error that says what the program did. It needs no mutex.
func (s *simulator) refuse(what string) {
	what += ", " + overlayRemedy
	check(write(s.output, fmt.Sprintf("ESCAPE %d\n%s", len(what), what)))
	os.Exit(2)
}

// isInBubble relies on a bubble's clock having no monotonic reading, which Round strips.
func isInBubble() bool {
	now := time.Now()
	return now == now.Round(0)
}

// startSignalHandling makes the runtime create its signal goroutines and channels. In the bubble, that would crash it.
func startSignalHandling() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt)
	signal.Stop(signals)
}

// earlyTimer returns where the program created a timer that it still holds, or "". Such a timer runs in real time.
func earlyTimer() string {
	defer func() { runtime.MemProfileRate = usualProfileRate }()
	runtime.MemProfileRate = 0
	dropStoppedTimers()
	runtime.GC()
	count, _ := runtime.MemProfile(nil, false)
	records := make([]runtime.MemProfileRecord, count)
	count, isComplete := runtime.MemProfile(records, false)
	for !isComplete {
		records = make([]runtime.MemProfileRecord, 2*count)
		count, isComplete = runtime.MemProfile(records, false)
	}
	for _, record := range records[:count] {
		if creator, isTimer := timerCreator(record.Stack()); isTimer && isApplication(creator.Function) {
			return fmt.Sprintf("%s:%d", filepath.Base(creator.File), creator.Line)
		}
	}
	return ""
}

// dropStoppedTimers makes the scheduler release them, which it does once they are a quarter of its timers.
func dropStoppedTimers() {
	timers := make([]*time.Timer, stoppedTimers)
	for index := range timers {
		timers[index] = time.AfterFunc(time.Hour, func() {})
	}
	for _, timer := range timers {
		timer.Stop()
	}
	runtime.Gosched()
}

// timerCreator returns the caller of the time or context package, if the stack is that of a timer's allocation.
func timerCreator(stack []uintptr) (creator runtime.Frame, isTimer bool) {
	frames := runtime.CallersFrames(stack)
	for hasMore := true; hasMore; {
		creator, hasMore = frames.Next()
		// What newTimer allocates indirectly, such as a thread, outlives the timer.
		isAllocator := strings.HasPrefix(creator.Function, "runtime.malloc") || creator.Function == "runtime.newobject"
		if !isTimer && !isAllocator && creator.Function != "time.newTimer" {
			return creator, false
		}
		isTimer = isTimer || !isAllocator
		if name, _, _ := strings.Cut(creator.Function, "."); name != "runtime" && name != "time" && name != "context" {
			break
		}
	}
	return creator, isTimer
}

// isApplication excludes dependencies, whose timers do such things as flush a log.
func isApplication(function string) bool {
	if strings.HasPrefix(function, "main.") {
		return true
	}
	build, isKnown := debug.ReadBuildInfo()
	return isKnown && (strings.HasPrefix(function, build.Main.Path+".") || strings.HasPrefix(function, build.Main.Path+"/"))
}

// watchForDeadlock runs outside the bubble, and refuses a program that waits in a way that stops the bubble's clock.
func (s *simulator) watchForDeadlock() {
	var stacks []byte
	for {
		before := s.turns.Load()
		time.Sleep(stuckInterval)
		if s.turns.Load() != before || s.isReceiving.Load() {
			continue
		}
		if stacks == nil {
			stacks = make([]byte, maxStackBytes)
		}
		length := runtime.Stack(stacks, true)
		if length == len(stacks) {
			continue
		}
		isStuck, hasMutex := inspect(string(stacks[:length]))
		switch {
		case !isStuck:
		case s.hasEnded.Load():
			s.refuse("waits after tidegate.Run has returned, when simulated time no longer advances; move that code into Run")
		case hasMutex:
			s.refuse("waits for a mutex whose holder waits for the network or a timer, which stops the clock of tidegate.Run; " +
				"use a channel as that lock")
		default:
			s.refuse("waits for a channel, context or WaitGroup from outside tidegate.Run, which stops its clock; create it inside Run")
		}
	}
}

var goroutineState = regexp.MustCompile(`^goroutine \d+ [^\[]*\[([^,\]]*)`)

// inspect reports whether no goroutine can continue by itself, and whether one waits for a mutex.
func inspect(stacks string) (isStuck, hasMutex bool) {
	// The first is the caller.
	for _, stack := range strings.Split(stacks, "\n\n")[1:] {
		match := goroutineState.FindStringSubmatch(stack)
		if match == nil {
			return false, false
		}
		switch state := match[1]; {
		case strings.HasSuffix(state, "(durable)"), strings.Contains(stack, "os/signal.signal_recv"):
		case strings.HasPrefix(state, "sync.Mutex"), strings.HasPrefix(state, "sync.RWMutex"):
			hasMutex = true
		case !strings.HasPrefix(state, "chan ") && !strings.HasPrefix(state, "select") && !strings.HasPrefix(state, "sync."):
			return false, false
		}
	}
	return true, hasMutex
}
