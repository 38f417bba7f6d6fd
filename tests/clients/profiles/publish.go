// Publishes the batch that tests/cli/profiles.rs describes, and prints what the client returned.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
)

var job struct {
	URL, Subject, Gap, Commit string
	Messages                  int
	Flow, Outstanding         uint16
	Timeout, Pause            float64
	Rejected                  []int
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func seconds(value float64) time.Duration {
	return time.Duration(value * float64(time.Second))
}

func publish(batch jetstreamext.FastPublisher, acked *uint64) (*jetstreamext.BatchAck, error) {
	for sequence := 1; sequence <= job.Messages; sequence++ {
		message := nats.NewMsg(job.Subject)
		if slices.Contains(job.Rejected, sequence) {
			message.Header.Set("Nats-Expected-Last-Sequence", "999999")
		}
		if sequence == job.Messages && job.Commit == "message" {
			return batch.CommitMsg(context.Background(), message)
		}
		progress, err := batch.AddMsg(message)
		if err != nil {
			return nil, err
		}
		*acked = progress.AckSequence
		time.Sleep(seconds(job.Pause))
	}
	return batch.Close(context.Background())
}

func main() {
	check(json.Unmarshal([]byte(os.Args[1]), &job))
	connection, err := nats.Connect(job.URL)
	check(err)
	defer connection.Close()
	js, err := jetstream.New(connection)
	check(err)
	flow := jetstreamext.FastPublishFlowControl{
		Flow:               job.Flow,
		MaxOutstandingAcks: job.Outstanding,
		AckTimeout:         seconds(job.Timeout),
	}
	batch, err := jetstreamext.NewFastPublisher(js, flow, jetstreamext.WithFastPublisherContinueOnGap(job.Gap == "ok"))
	check(err)

	var acked uint64
	switch ack, err := publish(batch, &acked); {
	case err == nil:
		fmt.Println("success", ack.BatchSize)
	case strings.Contains(err.Error(), "timeout"):
		fmt.Println("timeout", acked)
	default:
		fmt.Println("error", acked)
	}
}
