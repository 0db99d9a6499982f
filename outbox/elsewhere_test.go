package outbox

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// A client has no box, and its calls are durable all the same.
func TestRemote(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	c, err := client.Dial(t.Context(), a.n.Addr().String(), client.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	queue := Remote(c)
	for i := range 20 {
		key, want := fmt.Sprint("remote-", i), fmt.Sprint("order-", i)
		for range 2 { // one ID is one call
			id, err := addMethod.Enqueue(h.within(), queue, &add{N: 3}, rpc.Key(key), ID(want))
			if err != nil || id != want {
				t.Fatalf("%q, %v", id, err)
			}
		}
		got, err := addMethod.Await(h.within(), queue, want)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := addMethod.Await(h.within(), Remote(c), want); err != nil || *again != *got { // by another process
			t.Errorf("%+v, %v; want %+v", again, err, got)
		}
	}
	if _, err := addMethod.Await(h.within(), queue, "never"); rpc.CodeOf(err) != rpc.NotFound {
		t.Error(err)
	}
	id, err := rpc.NewMethod[add, sum]("test.Nothing").Enqueue(h.within(), queue, &add{}, rpc.Key("k"), rpc.Timeout(1))
	if err != nil {
		t.Fatal(err)
	}
	if out, err := queue.Await(h.within(), id); err != nil || out.Err == nil {
		t.Errorf("%+v, %v; want a dead letter", out, err)
	}
}

// The queue that took a call finds it again after its node has left and passed it on.
func TestRemoteFollowsItsCall(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.Ephemeral = true
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	c, err := client.Dial(t.Context(), b.n.Addr().String(), client.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	q, key := Remote(c), ""
	for i, o := 0, ""; o != "a"; i++ {
		key = fmt.Sprint(i)
		_, o = b.n.TableOf("outbox").Lookup(key)
	}
	id, err := addMethod.Enqueue(h.within(), q, &add{N: 1}, rpc.Key(key), rpc.NotBefore(time.Now().Add(time.Hour)))
	if err != nil {
		t.Fatal(err)
	}
	a.leave()
	if _, err := b.box.Cancel(h.within(), id); err != nil {
		t.Fatal(err)
	}
	if _, err := addMethod.Await(h.within(), q, id); rpc.CodeOf(err) != rpc.Canceled {
		t.Errorf("%v; want the end that the call had at b", err)
	}
}
