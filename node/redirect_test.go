package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// injectOwners makes n believe that these members own the partitions, until its
// membership changes.
func injectOwners(t *testing.T, n *Node, names ...string) {
	t.Helper()
	members := make([]router.Member, len(names))
	for i, name := range names {
		members[i] = router.Member{Name: name}
	}
	table, err := router.New(members, coreOf(n).cfg.Table)
	if err != nil {
		t.Fatal(err)
	}
	coreOf(n).router.InjectTable(table)
}

// A node with an old table asks the wrong owner, which names the right one.
func TestRedirectIsFollowed(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		a, b, c := nodes[0], nodes[1], nodes[2]
		keys := keysOf(b, "c", 50)
		injectOwners(t, a, "a", "b")
		followed := 0
		for _, key := range keys {
			_, believed := a.ClusterTable().Lookup(key)
			var who string
			got, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key), rpc.AnsweredBy(&who))
			if err != nil {
				t.Fatal(err)
			}
			want := "a" // by its own table it owns the key, and that is what counts
			if believed == "b" {
				want = "c"
				followed++
			}
			if got.Node != want || who != want || len(l.executed(key)) != 1 {
				t.Errorf("%q, believed to be of %s: %+v by %q, executed on %v", key, believed, got, who, l.executed(key))
			}
		}
		if followed == 0 {
			t.Fatal("no key was believed to be of b")
		}
		for what, got := range map[string]uint64{
			"redirects": a.Stats()["redirects"], "refusals": b.Stats()["not_owner_sent"],
		} {
			if got != uint64(followed) {
				t.Errorf("%d %s, want %d", got, what, followed)
			}
		}
		if got := c.Stats()["not_owner_sent"] + a.Stats()["retries"]; got != 0 {
			t.Errorf("%d refusals by the owner or waits", got)
		}
	})
}

// A call that a handler refuses counts as not executed. It is retried on the key's next owner, for
// any method and caller.
func TestHandlerRefusalTriesNextOwner(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		refused := make(chan struct{}, 1000)
		l.do["lease"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
			about, _ := rpc.InfoFrom(ctx)
			if n.Name() != "b" {
				return &report{Node: n.Name(), Data: fmt.Append(nil, about.Attempt)}, nil
			}
			about.SetRefused()
			refused <- struct{}{}
			return nil, errors.New("the lease has ended")
		}
		nodes := l.cluster("a", "b")
		key := keysOf(nodes[0], "b", 1)[0]
		callers := map[string]rpc.Caller{
			"a": nodes[0], "b": nodes[1],
			"a client": dial(t, nodes[0], client.Config{}), "its home": dial(t, nodes[0], client.Config{ContactOnly: true}),
		}
		var wg sync.WaitGroup
		for who, from := range callers {
			testkit.EventuallyNoError(t, waitTimeout, "a call that ends while it waits for a new owner", func() error {
				_, err := work.Call(t.Context(), from, &job{Do: "lease"}, rpc.Key(key), rpc.Timeout(100*time.Millisecond))
				if e := wantCode(t, err, rpc.DeadlineExceeded); !rpc.NotExecuted(err) || !strings.Contains(e.Message, "the lease has ended") {
					return fmt.Errorf("%s: %w", who, err)
				}
				return nil
			})
			for len(refused) > 0 {
				<-refused
			}
			wg.Go(func() {
				got, err := work.Call(t.Context(), from, &job{Do: "lease"}, rpc.Key(key), rpc.Timeout(waitTimeout))
				if err != nil || got.Node != "a" || string(got.Data) != "0" {
					t.Errorf("%s: %+v, %v", who, got, err)
				}
			})
			await(t, "a refusal", refused)
		}
		nodes[1].SetNodeServing(false)
		wg.Wait()
	})
}

// Two nodes that each believe the other to be the owner execute nothing. The caller follows two
// hints, waits, and tries again until they agree.
func TestCallRetriesUntilTablesAgree(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		a, b, c := nodes[0], nodes[1], nodes[2]
		key := keysOf(a, "b", 1)[0]
		injectOwners(t, b, "c")
		injectOwners(t, c, "b")
		type outcome struct {
			got *report
			err error
		}
		answered := make(chan outcome, 1)
		go func() {
			got, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key), rpc.Timeout(waitTimeout))
			answered <- outcome{got, err}
		}()
		testkit.EventuallyNoError(t, waitTimeout, "some rounds", func() error {
			if got := a.Stats()["retries"]; got < 6 {
				return fmt.Errorf("%d waits", got)
			}
			return nil
		})
		if ran := l.executed(key); len(ran) != 0 {
			t.Errorf("executed on %v while nobody owned the key", ran)
		}
		injectOwners(t, b, "a", "b", "c")
		o := await(t, "the answer", answered)
		if o.err != nil || o.got.Node != "b" {
			t.Errorf("%+v, %v", o.got, o.err)
		}
		if ran := l.executed(key); len(ran) != 1 {
			t.Errorf("executed on %v, want once", ran)
		}
		// Each round is one attempt and two hops behind it; the last one may have
		// succeeded before its last hop.
		rounds, redirects := a.Stats()["retries"], a.Stats()["redirects"]
		if redirects < 3*rounds || redirects > 3*(rounds+1) {
			t.Errorf("%d redirects in %d rounds", redirects, rounds)
		}
		if b, c := b.Stats()["not_owner_sent"], c.Stats()["not_owner_sent"]; b+c != redirects || c < rounds {
			t.Errorf("b refused %d, c %d, a was redirected %d times", b, c, redirects)
		}
	})
}

// If a disagreement outlasts the call, the call's error names it as the reason.
func TestTimeoutReportsTableMismatch(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		key := keysOf(nodes[0], "b", 1)[0]
		injectOwners(t, nodes[1], "a")
		testkit.EventuallyNoError(t, waitTimeout, "the error says why", func() error {
			began := time.Now()
			_, err := safe.Call(t.Context(), nodes[0], &job{Key: key}, rpc.Key(key), rpc.Timeout(100*time.Millisecond))
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("took %v", took)
			}
			if e := wantCode(t, err, rpc.DeadlineExceeded); strings.Contains(e.Message, "does not own partition") {
				return nil
			}
			return err
		})
		if ran := l.executed(key); len(ran) != 0 {
			t.Errorf("executed on %v", ran)
		}
	})
}

// A call that waits for the tables to agree is retried as soon as the view changes.
func TestViewChangeInterruptsBackoff(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		a := nodes[0]
		key := keysOf(a, "b", 1)[0]
		injectOwners(t, nodes[1], "a")
		answered := make(chan error, 1)
		go func() {
			_, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key), rpc.Timeout(waitTimeout))
			answered <- err
		}()
		testkit.EventuallyNoError(t, waitTimeout, "a long wait", func() error {
			if got := a.Stats()["retries"]; got < 8 { // from here on each takes 125 ms and more
				return fmt.Errorf("%d waits", got)
			}
			return nil
		})
		before := a.Stats()["retries"]
		injectOwners(t, a, "a")
		if err := await(t, "the answer", answered); err != nil {
			t.Error(err)
		}
		if ran := l.executed(key); len(ran) != 1 || ran[0] != "a" {
			t.Errorf("executed on %v", ran)
		}
		if waits := a.Stats()["retries"] - before; waits > 1 {
			t.Errorf("%d more waits", waits)
		}
	})
}

// keyIn returns a key of a partition; empty if there is no such partition.
func keyIn(n *Node, partition int64) string {
	table := n.ClusterTable()
	for i := 0; partition >= 0 && partition < int64(table.Params().Partitions); i++ {
		if key := fmt.Sprint("key-", i); int64(table.Partition(key)) == partition {
			return key
		}
	}
	return ""
}

// ask makes one keyed call with a partition that the test chooses.
func ask(t *testing.T, from *Node, to string, partition int64) (code rpc.Code, owner string, fingerprint uint64) {
	t.Helper()
	conn, err := coreOf(from).router.View().Peers[to].Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	body, err := work.Spec().Request().Encode(nil, &job{Key: fmt.Sprint("partition ", partition)}, 0)
	if err != nil {
		t.Fatal(err)
	}
	reply, err := conn.Call(t.Context(), &mux.Request{
		Method: work.Name(), Body: body, Meta: wire.Meta{Partition: partition, Key: []byte(keyIn(from, partition))},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Release()
	return rpc.Code(reply.Code), string(reply.Meta.Owner), reply.Meta.Fingerprint
}

// Whatever a caller believes, a node executes only the keys that it owns by its own table.
func TestOnlyOwnedKeysAreExecuted(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		a, b := nodes[0], nodes[1]
		partitions := int64(b.ClusterTable().Params().Partitions)
		for p := range partitions {
			code, hint, fingerprint := ask(t, a, "b", p)
			owner := b.ClusterTable().Owner(uint32(p))
			want := rpc.NotOwner
			if owner == "b" {
				want, owner = rpc.OK, ""
			}
			if code != want || hint != owner {
				t.Errorf("partition %d: %v, hint %q; want %v, %q", p, code, hint, want, owner)
			}
			if refused := fingerprint == uint64(b.ClusterTable().Fingerprint()); refused != (want == rpc.NotOwner) {
				t.Errorf("partition %d: fingerprint %x with %v", p, fingerprint, code)
			}
			if ran := l.executed(fmt.Sprint("partition ", p)); (len(ran) == 1) != (want == rpc.OK) {
				t.Errorf("partition %d was executed on %v", p, ran)
			}
		}
		for _, p := range []int64{partitions, 1<<32 - 1} {
			if code, hint, _ := ask(t, a, "b", p); code != rpc.NotOwner || hint != "" {
				t.Errorf("partition %d, which is none: %v, hint %q", p, code, hint)
			}
		}
		if code, _, _ := ask(t, a, "b", wire.NoPartition); code != rpc.OK {
			t.Errorf("a call without a key: %v", code)
		}
	})
}

// The key that a handler sees belongs to the partition that the call was routed by. A caller cannot
// combine one key with the partition of another.
func TestKeyMustMatchPartition(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		a, b := nodes[0], nodes[1]
		key := keysOf(a, "b", 1)[0]
		other := keysOf(a, "a", 1)[0]
		partition := int64(a.ClusterTable().Partition(key))
		conn, err := coreOf(a).router.View().Peers["b"].Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		long := strings.Repeat("k", wire.MaxKey+1)
		for what, m := range map[string]wire.Meta{
			"of another owner":       {Partition: partition, Key: []byte(other)},
			"none":                   {Partition: partition},
			"longer than any":        {Partition: int64(a.ClusterTable().Partition(long)), Key: []byte(long)},
			"another, as a takeover": {Partition: partition, Key: []byte(other), Takeover: wire.ForFailover},
			"another, as a spill":    {Partition: partition, Key: []byte(other), Takeover: wire.ForSpill},
		} {
			body, err := work.Spec().Request().Encode(nil, &job{Key: what}, 0)
			if err != nil {
				t.Fatal(err)
			}
			reply, err := conn.Call(t.Context(), &mux.Request{Method: work.Name(), Body: body, Meta: m})
			if err != nil {
				t.Fatal(err)
			}
			if rpc.Code(reply.Code) != rpc.InvalidArgument || reply.Meta.Fingerprint == 0 {
				t.Errorf("a key that is %s: %v %s", what, rpc.Code(reply.Code), reply.Meta.Message)
			}
			reply.Release()
			if ran := l.executed(what); len(ran) > 0 {
				t.Errorf("a call with a key that is %s was executed on %v", what, ran)
			}
		}
		for _, from := range []rpc.Caller{a, b, dial(t, a, client.Config{})} {
			_, err := work.Call(t.Context(), from, &job{Key: "long"}, rpc.Key(long))
			wantCode(t, err, rpc.InvalidArgument)
		}
		if ran := l.executed("long"); len(ran) > 0 {
			t.Errorf("a call with a key that is too long was executed on %v", ran)
		}
		if got, err := work.Call(t.Context(), a, &job{}, rpc.Key(long[1:])); err != nil || !got.Keyed {
			t.Errorf("the longest key: %+v, %v", got, err)
		}
	})
}

// A node that is not ready refuses keyed calls, without naming anybody.
func TestUnreadyNodeRejectsKeyedCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.start("a")
		cfg := l.config("b")
		cfg.Join.MinMembers = 3
		b := l.build(cfg)
		failed := make(chan error, 1)
		go func() { failed <- b.Start(t.Context()) }()
		testkit.EventuallyNoError(t, waitTimeout, "a sees b", func() error {
			if coreOf(a).router.View().Peers["b"] == nil {
				return errors.New("it does not")
			}
			return nil
		})
		if code, hint, fingerprint := ask(t, a, "b", 0); code != rpc.NotOwner || hint != "" || fingerprint == 0 {
			t.Errorf("%v, hint %q, fingerprint %x", code, hint, fingerprint)
		}
		got, err := work.Call(t.Context(), a, &job{}, rpc.Peer("b"))
		if err != nil || got.Node != "b" {
			t.Errorf("other calls it serves: %+v, %v", got, err)
		}
		b.Close()
		if err := await(t, "the end of Start", failed); !errors.Is(err, ErrStopped) {
			t.Errorf("Start ended with %v", err)
		}
	})
}
