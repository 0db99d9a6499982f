package routing

import (
	"testing"

	"github.com/meshnode/meshnode/transport/mux"
)

// The verification of a process that has crashed fails, because its successor answers on the same handle.
func TestRejectionOfAProcessSparesItsSuccessor(t *testing.T) {
	handle := new(mux.Peer)
	peers := map[string]*Peer{"": {Peer: handle, boot: 2, identity: identityVerified}}
	new(Verifier).applyResults([]verifyResult{{peer: handle, boot: 1, identity: identityRejected}}, peers)
	if got := peers[""].identity; got != identityVerified {
		t.Errorf("the successor is %v", got)
	}
}
