// Publishes one fast batch with orbit.go, as the environment describes it, and prints how it ended.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"tidegate"
	"tidegate/orbit"
)

func main() {
	status := 0
	tidegate.Run(func() {
		connection, err := nats.Connect(os.Getenv("NATS_URL"), tidegate.Option())
		if err != nil {
			log.Fatal(err)
		}
		defer connection.Close()
		if ack, err := publish(connection); err != nil {
			fmt.Println("failed:", err)
			status = 1
		} else {
			fmt.Println("committed", ack.BatchSize)
		}
	})
	os.Exit(status)
}

func publish(connection *nats.Conn) (*jetstreamext.BatchAck, error) {
	js, err := jetstream.New(connection)
	if err != nil {
		return nil, err
	}
	flow := jetstreamext.FastPublishFlowControl{
		Flow:               uint16(setting("TIDEGATE_FLOW", 5)),
		MaxOutstandingAcks: uint16(setting("TIDEGATE_OUTSTANDING_ACKS", 2)),
		AckTimeout:         time.Duration(setting("TIDEGATE_ACK_TIMEOUT_MS", 3000)) * time.Millisecond,
	}
	gap := jetstreamext.WithFastPublisherContinueOnGap(os.Getenv("TIDEGATE_GAP") == "ok")
	batch, err := jetstreamext.NewFastPublisher(js, flow, gap)
	if err != nil {
		return nil, err
	}
	batch = orbit.Watch(batch)

	subject, messages := cmp.Or(os.Getenv("TIDEGATE_SUBJECT"), "t.a"), setting("TIDEGATE_MESSAGES", 25)
	for sequence := 1; sequence <= messages; sequence++ {
		payload := []byte(strconv.Itoa(sequence))
		if sequence == messages && os.Getenv("TIDEGATE_COMMIT") == "message" {
			return batch.Commit(context.Background(), subject, payload)
		}
		if _, err := batch.Add(subject, payload); err != nil {
			return nil, err
		}
	}
	return batch.Close(context.Background())
}

func setting(variable string, fallback int) int {
	if value, err := strconv.Atoi(os.Getenv(variable)); err == nil {
		return value
	}
	return fallback
}
