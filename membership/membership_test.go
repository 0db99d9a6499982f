package membership_test

import (
	"errors"
	"testing"

	"github.com/meshnode/meshnode/membership"
)

func TestJoinRefusesAnInvalidConfig(t *testing.T) {
	for name, cfg := range map[string]membership.Config{
		"no advertise address":  {Name: "a", Bind: ":0"},
		"nothing to advertise":  {Name: "a", Bind: "0.0.0.0:0"},
		"a label without a key": {Name: "a", Labels: map[string]string{"": "x"}},
		"a short gossip key":    {Name: "a", GossipKey: []byte("x")},
	} {
		if _, err := membership.Join(t.Context(), cfg); !errors.Is(err, membership.ErrConfig) {
			t.Errorf("%s: got %v; want ErrConfig", name, err)
		}
	}
}
