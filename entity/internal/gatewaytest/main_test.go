// Package gatewaytest tests the gateway in front of entities, workflows and queues.
package gatewaytest

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, testgateway.Timeout)) }

type object = map[string]any

const (
	idempotencyHeader = "Idempotency-Key"
	mediaEvents       = "text/event-stream"
	mediaNDJSON       = "application/x-ndjson"
)

// problem is the body of an error, as a client reads it.
type problem struct {
	Title        string          `json:"title"`
	Status       int             `json:"status"`
	Detail       string          `json:"detail"`
	Code         string          `json:"code,omitempty"`
	Outcome      string          `json:"outcome,omitempty"`
	Data         json.RawMessage `json:"data,omitempty"`
	RetryAfterMS int64           `json:"retry_after_ms,omitempty"`
}

func jsonLine(v any) string { return string(testgateway.Must(json.Marshal(v))) + "\n" }
