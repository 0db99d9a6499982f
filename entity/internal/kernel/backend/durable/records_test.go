package durable

import (
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

func TestNewerResultIsNotDamage(t *testing.T) {
	if outcome, ok := decodeOutcome([]byte{99, 1}); !ok || rpc.CodeOf(outcome.Err) != rpc.Unavailable {
		t.Errorf("got %+v, %v", outcome, ok)
	}
}
