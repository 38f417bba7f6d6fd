// Publishes atomic batches with orbit.go, as the environment describes them. Exits with 0 only if all are stored.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"tidegate"
)

const (
	attempts = 3
	// duplicateID is the server's answer to the retry of a batch that is already stored.
	duplicateID jetstream.ErrorCode = 10201
)

func main() {
	tidegate.Run(func() {
		connection, err := nats.Connect(os.Getenv("NATS_URL"), tidegate.Option())
		if err != nil {
			log.Fatal(err)
		}
		defer connection.Close()
		timeout := time.Duration(setting("TIDEGATE_ACK_TIMEOUT_MS", 3000)) * time.Millisecond
		js, err := jetstream.New(connection, jetstream.WithDefaultTimeout(timeout))
		if err != nil {
			log.Fatal(err)
		}
		for number := 1; number <= setting("TIDEGATE_BATCHES", 1); number++ {
			if err := store(js, number); err != nil {
				log.Fatalf("batch %d: %v", number, err)
			}
			fmt.Printf("batch %d is stored\n", number)
		}
	})
}

func store(js jetstream.JetStream, number int) (err error) {
	subject := cmp.Or(os.Getenv("TIDEGATE_SUBJECT"), "t.a")
	var messages []*nats.Msg
	for sequence := 1; sequence <= setting("TIDEGATE_MESSAGES", 5); sequence++ {
		id := fmt.Sprintf("%s-%d-%d", subject, number, sequence)
		header := nats.Header{jetstream.MsgIDHeader: {id}}
		messages = append(messages, &nats.Msg{Subject: subject, Data: []byte(id), Header: header})
	}
	for range attempts {
		_, err = jetstreamext.PublishMsgBatch(context.Background(), js, messages)
		var refusal *jetstream.APIError
		if err == nil || (errors.As(err, &refusal) && refusal.ErrorCode == duplicateID) {
			return nil
		}
		time.Sleep(250 * time.Millisecond)
	}
	return err
}

func setting(variable string, fallback int) int {
	if value, err := strconv.Atoi(os.Getenv(variable)); err == nil {
		return value
	}
	return fallback
}
