package rpc

import (
	"testing"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

// A call is reached if a copy of it is. A copy that is executed after the call has returned, and after
// the Call is reused, does not mark the new call as reached.
// It runs alone, because it returns its call to the pool.
func TestReachedCoversCopies(t *testing.T) {
	c := new(Call)
	rpcstate.OfCall(c).TrackCopies()
	early, late := *c, *c
	if rpcstate.OfCall(c).Reached() {
		t.Error("reached before any attempt")
	}
	rpcstate.OfCall(&early).MarkReached()
	if !rpcstate.OfCall(c).Reached() || !rpcstate.OfCall(&late).Reached() {
		t.Error("the attempt at a copy is not seen")
	}
	rpcstate.OfCall(&early).TrackCopies() // by another node, which carries the copy
	if !rpcstate.OfCall(c).Reached() {
		t.Error("forgotten when the copy was carried elsewhere")
	}
	c.release()
	rpcstate.OfCall(c).TrackCopies()
	rpcstate.OfCall(&late).MarkReached()
	if rpcstate.OfCall(c).Reached() {
		t.Error("a copy of an earlier call counts")
	}
	rpcstate.OfCall(c).MarkReached()
	if !rpcstate.OfCall(c).Reached() {
		t.Error("the attempt at the call itself is not seen")
	}
}
