// Publishes one batch, in the way that its argument names. Each way tests a limit of the bubble.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"tidegate"
	"tidegate/orbit"
)

const messages = 10

// stream is the name of a scenario's stream by default.
const stream = "TIDEGATE"

var cases = map[string]func(){
	"clock": func() {
		tidegate.Run(func() {
			start := time.Now()
			js := publish()
			stored := must(must(js.Stream(context.Background(), stream)).GetMsg(context.Background(), messages))
			if stored.Time.Before(start) || stored.Time.After(time.Now()) {
				log.Fatal("stored at ", stored.Time, ", not between ", start, " and ", time.Now())
			}
		})
	},
	"direct-get": func() {
		tidegate.Run(func() {
			count := 0
			for message, err := range must(jetstreamext.GetBatch(context.Background(), publish(), stream, messages)) {
				must(message, err)
				count++
			}
			if count != messages {
				log.Fatal("read ", count)
			}
		})
	},
	"signal": func() {
		tidegate.Run(func() {
			interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt)
			defer stop()
			publish()
			must(0, interrupted.Err())
		})
	},
	"check-after-run-passes": func() { tidegate.Run(func() { publish() }); time.Sleep(time.Millisecond) },
	"check-after-run-fails":  func() { tidegate.Run(func() { publish() }); log.Fatal("DATA LOSS") },
	"deadline-before-run": func() {
		limited, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		tidegate.Run(func() {
			publish()
			must(0, limited.Err())
		})
	},
	"deadline-over-before-run": func() {
		func() {
			_, cancel := context.WithTimeout(context.Background(), time.Hour)
			defer cancel()
			time.Sleep(time.Millisecond)
			<-time.After(time.Millisecond)
		}()
		tidegate.Run(func() { publish() })
	},
	"connection-after-run": func() {
		var js jetstream.JetStream
		tidegate.Run(func() { js = publish() })
		must(0, js.Conn().Flush())
	},
	"channel-after-run": func() {
		var results chan int
		tidegate.Run(func() {
			publish()
			results = make(chan int, 1)
		})
		results <- messages
	},
	"second-run": func() {
		tidegate.Run(func() { publish() })
		tidegate.Run(func() { publish() })
	},
	"mutex": func() {
		tidegate.Run(func() {
			var mutex sync.Mutex
			var group sync.WaitGroup
			for range 2 {
				group.Go(func() {
					mutex.Lock()
					defer mutex.Unlock()
					publish()
				})
			}
			group.Wait()
		})
	},
}

func main() { cases[os.Args[1]]() }

func publish() jetstream.JetStream {
	js := must(jetstream.New(must(nats.Connect(os.Getenv("NATS_URL"), tidegate.Option()))))
	batch := orbit.Watch(must(jetstreamext.NewFastPublisher(js)))
	for range messages {
		must(batch.Add(os.Getenv("TIDEGATE_SUBJECT"), []byte("x")))
	}
	must(batch.Close(context.Background()))
	return js
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
