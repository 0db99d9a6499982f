package delivery

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// The limits of a durable call. They leave space for the metadata that its delivery adds.
const (
	maxMetadataBytes = 48 << 10
	maxMetadataPairs = wire.MaxPairs - 8
	maxCallerName    = 1 << 10
)

const timerPrefix = "mesh-timer-"

// TimerID returns the message id of an entity's timer. Setting the timer again replaces the
// message. No durable call may have such an id, because it would keep the timer from being stored.
func TimerID(target store.EntityID, name string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q%q%q", target.Kind, target.Key, name))
	return timerPrefix + base64.RawURLEncoding.EncodeToString(sum[:15])
}

// enqueuedBy is the metadata key of the traceparent of the enqueuing span. Package telemetry links
// the spans of the delivery to it.
const enqueuedBy = "mesh-enqueued-by"

// NewMessage returns the message for a durable call, with a random id unless the call has one. It
// converts NotBefore to a delay, so the sender's clock need not agree with the store's. It fails
// with InvalidArgument if the call can never be delivered.
func NewMessage(call rpc.DurableCall, retention time.Duration) (store.Message, error) {
	if err := validate(&call); err != nil {
		return store.Message{}, err
	}
	header := Header{Metadata: call.Metadata, Caller: call.For, Timeout: max(call.Timeout, 0), Retention: retention}
	m := store.Message{
		ID: call.ID, Target: store.EntityID{Kind: wire.ServiceOf(call.Method), Key: call.Key},
		Method: call.Method, Body: call.Body, Header: header.Encode(),
	}
	if m.ID == "" {
		m.ID = rand.Text()
	}
	if !call.NotBefore.IsZero() {
		m.Delay = max(time.Until(call.NotBefore), 0)
	}
	m.Ordered = m.Delay == 0
	return m, nil
}

func validate(call *rpc.DurableCall) error {
	if _, err := rpc.Untyped(call.Method); err != nil {
		return err
	}
	switch {
	case call.Key == "" || len(call.Key) > store.MaxKey:
		return rpc.Errorf(rpc.InvalidArgument, "a durable call has a key of %d bytes; want 1 to %d", len(call.Key), store.MaxKey)
	case len(call.ID) > callid.MaxLength:
		return rpc.Errorf(rpc.InvalidArgument, "an id of %d bytes; want at most %d", len(call.ID), callid.MaxLength)
	case strings.HasPrefix(call.ID, timerPrefix):
		return rpc.Errorf(rpc.InvalidArgument, "ids that start with %s are reserved for timers", timerPrefix)
	case call.For != nil && len(call.For.Name) > maxCallerName:
		return rpc.Errorf(rpc.InvalidArgument, "a caller's name of %d bytes; want at most %d", len(call.For.Name), maxCallerName)
	}
	for key := range call.Metadata {
		if strings.HasPrefix(key, "mesh-") && key != enqueuedBy {
			return rpc.Errorf(rpc.InvalidArgument, "the metadata key %.64q is reserved", key)
		}
	}
	if !fits(call.Metadata) {
		return rpc.Errorf(rpc.InvalidArgument, "too much metadata; want at most %d pairs and %d bytes", maxMetadataPairs, maxMetadataBytes)
	}
	return nil
}

func fits(metadata rpc.Metadata) bool {
	size := 0
	for key, value := range metadata {
		size += len(key) + len(value)
	}
	return size <= maxMetadataBytes && len(metadata) <= maxMetadataPairs
}

// ContinueTrace makes the delivery of call a part of the enqueuer's W3C trace. The trace context
// comes from the call's own metadata, or else from parent, the metadata of the call that enqueues
// it. A delayed call only links to that trace. If the metadata would become too large, the call
// stays unchanged.
func ContinueTrace(call *rpc.DurableCall, parent rpc.Metadata) {
	traced := rpc.Metadata{}
	for _, key := range []string{"traceparent", "tracestate", "baggage"} {
		if value := parent[key]; value != "" {
			traced[key] = value
		}
	}
	maps.Copy(traced, call.Metadata)
	if span := cmp.Or(traced[enqueuedBy], traced["traceparent"]); span != "" {
		traced[enqueuedBy] = span
	}
	if !call.NotBefore.IsZero() {
		delete(traced, "traceparent")
		delete(traced, "tracestate")
	}
	if fits(traced) {
		call.Metadata = traced
	}
}
