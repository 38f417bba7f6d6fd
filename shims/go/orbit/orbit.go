// Package orbit reports the calls of orbit.go's fast publisher to tidegate.
package orbit

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"runtime/debug"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"tidegate"
)

// Watch returns a publisher that passes the result of each call to [tidegate.ReportFrom].
func Watch(publisher jetstreamext.FastPublisher) jetstreamext.FastPublisher {
	return watched{FastPublisher: publisher, id: batchID(publisher), source: sourceOf(publisher)}
}

// sourceOf returns the module and version of the package's own publisher. It is empty for a wrapper, which may change
// the results, and for a module that go.mod replaces.
func sourceOf(publisher jetstreamext.FastPublisher) string {
	build, isKnown := debug.ReadBuildInfo()
	value := reflect.Indirect(reflect.ValueOf(publisher))
	if !isKnown || !value.IsValid() {
		return ""
	}
	for _, module := range build.Deps {
		if module.Path == value.Type().PkgPath() && module.Replace == nil {
			return module.Path + " " + module.Version
		}
	}
	return ""
}

// batchID reads the ID, which the package does not export. Without it, reports apply to the latest batch.
func batchID(publisher jetstreamext.FastPublisher) string {
	value := reflect.Indirect(reflect.ValueOf(publisher))
	if value.Kind() != reflect.Struct {
		return ""
	}
	inbox := value.FieldByName("ackInboxPrefix")
	if inbox.Kind() != reflect.String {
		return ""
	}
	return inbox.String()[strings.LastIndex(inbox.String(), ".")+1:]
}

// kindOf returns the kind that an error's type shows, if any. The package's ack timeouts have no type of their own.
func kindOf(err error) tidegate.Kind {
	var refusal *jetstream.APIError
	var syntax *json.SyntaxError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return tidegate.Timeout
	case errors.Is(err, nats.ErrNoResponders):
		return tidegate.NoResponders
	case errors.As(err, &refusal) && refusal != nil:
		if refusal.ErrorCode == jetstreamext.JSErrCodeFastBatchUnknownID {
			return tidegate.UnknownBatch
		}
		return tidegate.Rejected
	case errors.As(err, &syntax), errors.Is(err, jetstreamext.ErrInvalidBatchAck):
		return tidegate.Other
	}
	return ""
}

type watched struct {
	jetstreamext.FastPublisher
	id, source string
}

func (w watched) Add(subject string, data []byte, options ...jetstreamext.BatchMsgOpt) (*jetstreamext.FastPubAck, error) {
	return w.added(w.FastPublisher.Add(subject, data, options...))
}

func (w watched) AddMsg(message *nats.Msg, options ...jetstreamext.BatchMsgOpt) (*jetstreamext.FastPubAck, error) {
	return w.added(w.FastPublisher.AddMsg(message, options...))
}

func (w watched) Commit(ctx context.Context, subject string, data []byte, options ...jetstreamext.BatchMsgOpt) (*jetstreamext.BatchAck, error) {
	return w.committed(w.FastPublisher.Commit(ctx, subject, data, options...))
}

func (w watched) CommitMsg(ctx context.Context, message *nats.Msg, options ...jetstreamext.BatchMsgOpt) (*jetstreamext.BatchAck, error) {
	return w.committed(w.FastPublisher.CommitMsg(ctx, message, options...))
}

func (w watched) Close(ctx context.Context) (*jetstreamext.BatchAck, error) {
	return w.committed(w.FastPublisher.Close(ctx))
}

func (w watched) added(ack *jetstreamext.FastPubAck, err error) (*jetstreamext.FastPubAck, error) {
	var count uint64
	if ack != nil {
		count = ack.AckSequence
	}
	tidegate.ReportFrom(w.source, tidegate.Add, count, err, w.id, kindOf(err))
	return ack, err
}

func (w watched) committed(ack *jetstreamext.BatchAck, err error) (*jetstreamext.BatchAck, error) {
	var count uint64
	if ack != nil {
		count = ack.BatchSize
	}
	tidegate.ReportFrom(w.source, tidegate.Commit, count, err, w.id, kindOf(err))
	return ack, err
}
