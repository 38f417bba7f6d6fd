// An ordinary program that knows nothing of tidegate. It publishes one fast batch from each of three goroutines. With
// the argument "verify", it then reads the stream with a consumer, and records the count in a key-value bucket.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
)

const (
	publishers = 3
	messages   = 25
)

func main() {
	connection, err := nats.Connect(os.Getenv("NATS_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()
	js, err := jetstream.New(connection)
	if err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	var group sync.WaitGroup
	failures := make([]error, publishers)
	for index := range publishers {
		group.Go(func() { failures[index] = publish(ctx, js) })
	}
	group.Wait()
	if err := errors.Join(failures...); err != nil {
		log.Fatal(err)
	}
	if slices.Contains(os.Args, "verify") {
		if err := verify(ctx, js); err != nil {
			log.Fatal(err)
		}
	}
}

func publish(ctx context.Context, js jetstream.JetStream) error {
	flow := jetstreamext.FastPublishFlowControl{Flow: 5, MaxOutstandingAcks: 2, AckTimeout: 5 * time.Second}
	batch, err := jetstreamext.NewFastPublisher(js, flow)
	if err != nil {
		return err
	}
	subject := cmp.Or(os.Getenv("TIDEGATE_SUBJECT"), "t.a")
	for sequence := range messages {
		if _, err := batch.Add(subject, []byte(strconv.Itoa(sequence))); err != nil {
			return err
		}
	}
	_, err = batch.Close(ctx)
	return err
}

func verify(ctx context.Context, js jetstream.JetStream) error {
	consumer, err := js.OrderedConsumer(ctx, os.Getenv("TIDEGATE_STREAM"), jetstream.OrderedConsumerConfig{})
	if err != nil {
		return err
	}
	batch, err := consumer.Fetch(publishers*messages, jetstream.FetchMaxWait(time.Second))
	if err != nil {
		return err
	}
	count := 0
	for range batch.Messages() {
		count++
	}
	bucket, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "imports"})
	if err != nil {
		return err
	}
	revision, err := bucket.PutString(ctx, "count", strconv.Itoa(count))
	fmt.Println("consumed", count, "and recorded revision", revision)
	return err
}
