package outbox

import (
	"testing"

	"github.com/meshnode/meshnode/node"
)

// Members call these methods on each other, so a new name needs a new node.Protocol.
func TestMethodNamesArePinned(t *testing.T) {
	pinned := map[int][3]string{4: {"outbox.Where", "outbox.Fetch", "outbox.Refuse"}}
	if got := [3]string{whereMethod.Name(), fetchMethod.Name(), refuseMethod.Name()}; got != pinned[node.Protocol] {
		t.Errorf("the methods are %q, but protocol %d has %q", got, node.Protocol, pinned[node.Protocol])
	}
}
