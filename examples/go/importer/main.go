// Imports a file of orders, one per line, and resumes after an error.
package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"tidegate"
	"tidegate/orbit"
)

const maxFailures = 5

func main() {
	var err error
	tidegate.Run(func() { err = run(os.Args[1]) })
	if err != nil {
		log.Fatal(err)
	}
}

func run(path string) error {
	file, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	orders := bytes.Split(bytes.TrimSpace(file), []byte("\n"))
	connection, err := nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1), tidegate.Option())
	if err != nil {
		return err
	}
	defer connection.Close()
	js, err := jetstream.New(connection)
	if err != nil {
		return err
	}
	for next, failures := 0, 0; next < len(orders); {
		if failures == maxFailures {
			return fmt.Errorf("imported only %d of %d orders", next, len(orders))
		}
		time.Sleep(time.Duration(failures) * time.Second)
		stored, err := publish(js, orders, next)
		if err != nil {
			log.Print("the batch failed: ", err)
		}
		if failures++; stored > 0 {
			failures = 0
		}
		next += stored
	}
	return nil
}

// publish sends the orders from start on as one batch, and returns how many of them are known to be stored.
func publish(js jetstream.JetStream, orders [][]byte, start int) (stored int, err error) {
	flow := jetstreamext.FastPublishFlowControl{Flow: 5, AckTimeout: 3 * time.Second}
	batch, err := jetstreamext.NewFastPublisher(js, flow)
	if err != nil {
		return 0, err
	}
	batch = orbit.Watch(batch)
	for index := start; index < len(orders); index++ {
		message := nats.NewMsg(cmp.Or(os.Getenv("TIDEGATE_SUBJECT"), "orders.imported"))
		message.Data = orders[index]
		// The server drops an order that was stored although its ack did not arrive.
		message.Header.Set(jetstream.MsgIDHeader, fmt.Sprint("order-", index))
		ack, err := batch.AddMsg(message)
		if err != nil {
			return stored, err
		}
		stored = int(ack.AckSequence)
	}
	ack, err := batch.Close(context.Background())
	if err != nil {
		return stored, err
	}
	// A commit can succeed with fewer messages than were sent.
	return int(ack.BatchSize), nil
}
