package client_test

import (
	"context"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// A client reaches every destination through the node that it is connected to.
func TestClientDestinations(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		c := l.dial(nodes[0].Addr().String(), client.Config{Cluster: l.Name()})
		table := nodes[0].ClusterTable()
		for range 3 {
			var who string
			got, err := work.Call(t.Context(), c, &job{}, rpc.AnsweredBy(&who))
			if err != nil || got.Node != "a" || who != "a" {
				t.Errorf("to any: %+v by %q, %v", got, who, err)
			}
		}
		for _, key := range []string{"", "x", "y", "z", "\x00"} {
			partition, owner := table.Lookup(key)
			var who string
			got, err := work.Call(t.Context(), c, &job{Data: []byte("d")}, rpc.Key(key), rpc.AnsweredBy(&who))
			if err != nil || got.Node != owner || who != owner || !got.Keyed || got.Partition != partition || string(got.Data) != "d" {
				t.Errorf("to the key %q: %+v by %q, %v; want %s", key, got, who, err, owner)
			}
			all, err := work.Gather(t.Context(), c, &job{}, rpc.Owners(key, 2))
			want := table.Owners(partition, 2, nil)
			if err != nil || len(all) != 2 || all[0].Peer != want[0] || all[1].Peer != want[1] || all[1].Reply.Node != want[1] {
				t.Errorf("to the owners of %q: %+v, %v; want %v", key, all, err, want)
			}
		}
		for _, n := range nodes {
			var who string
			got, err := work.Call(t.Context(), c, &job{}, rpc.Peer(n.Name()), rpc.AnsweredBy(&who))
			if err != nil || got.Node != n.Name() || who != n.Name() {
				t.Errorf("to the peer %s: %+v by %q, %v", n.Name(), got, who, err)
			}
		}
		all, err := work.Gather(t.Context(), c, &job{})
		if err != nil || len(all) != 3 || all[0].Reply.Node != "a" || all[1].Reply.Node != "b" || all[2].Reply.Node != "c" {
			t.Errorf("to all: %+v, %v", all, err)
		}
	})
}

func TestClientErrors(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.do["fail"] = func(context.Context, *node.Node, *job) (*report, error) {
			return nil, &rpc.Error{Code: rpc.FailedPrecondition, Message: "not now", Detail: []byte("\x00d")}
		}
		release := make(chan struct{})
		defer close(release)
		l.do["block"] = func(context.Context, *node.Node, *job) (*report, error) { <-release; return nil, nil }
		l.edit = func(cfg *node.Config) { cfg.Limits.Transport.MaxBody = 64 << 10 }
		nodes := l.cluster("a", "b")
		c := l.dial(nodes[0].Addr().String(), client.Config{})
		nobody := rpc.NewMethod[job, report]("lab.Nobody")
		many := make([]rpc.CallOption, wire.MaxPairs+1)
		for i := range many {
			many[i] = rpc.WithMetadata(strings.Repeat("k", i), "")
		}
		for what, to := range map[string]rpc.CallOption{
			"any": rpc.Any(""), "key": rpc.Key(keysOf(nodes[0], "b", 1)[0]), "peer": rpc.Peer("b"), "self": rpc.Peer("a"),
		} {
			var who string
			_, err := work.Call(t.Context(), c, &job{Do: "fail"}, to, rpc.AnsweredBy(&who))
			e := wantCode(t, err, rpc.FailedPrecondition)
			if e.Message != "not now" || string(e.Detail) != "\x00d" || who == "" {
				t.Errorf("%s: %q answered %+v", what, who, e)
			}
			_, err = nobody.Call(t.Context(), c, nil, to)
			wantCode(t, err, rpc.Unimplemented)
			began := time.Now()
			_, err = work.Call(t.Context(), c, &job{Do: "block"}, to, rpc.Timeout(50*time.Millisecond))
			wantCode(t, err, rpc.DeadlineExceeded)
			if took := time.Since(began); took > 100*time.Millisecond {
				t.Errorf("%s: a timeout of 50ms took %v", what, took)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			_, err = work.Call(ctx, c, &job{}, to)
			wantCode(t, err, rpc.Canceled)
			_, err = work.Call(t.Context(), c, &job{Data: make([]byte, 100<<10)}, to)
			wantCode(t, err, rpc.ResourceExhausted)
			_, err = work.Call(t.Context(), c, &job{}, append(many, to)...)
			wantCode(t, err, rpc.InvalidArgument)
		}
		_, err := work.Call(t.Context(), c, &job{}, rpc.Peer("z"))
		wantCode(t, err, rpc.Unavailable)
		_, err = work.Gather(t.Context(), c, &job{}, rpc.Owners("k", 0))
		wantCode(t, err, rpc.InvalidArgument)
		_, err = c.Targets(t.Context(), rpc.Dest{Kind: rpc.ToKey})
		wantCode(t, err, rpc.InvalidArgument)
		wantCode(t, c.Invoke(t.Context(), &rpc.Call{Spec: work.Spec(), Req: &job{}, Dest: rpc.Dest{Kind: rpc.ToAll}}), rpc.InvalidArgument)
	})
}

// Metadata reach the handler through the node that forwards, and one-way calls arrive.
func TestClientMetadataAndSend(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		seen := make(chan *rpc.Info, 1)
		l.do["info"] = func(ctx context.Context, _ *node.Node, _ *job) (*report, error) {
			info, _ := rpc.InfoFrom(ctx)
			seen <- info
			return nil, nil
		}
		release := make(chan struct{})
		l.do["wait"] = func(ctx context.Context, _ *node.Node, _ *job) (*report, error) {
			select {
			case <-release:
			case <-ctx.Done():
			}
			return nil, ctx.Err()
		}
		nodes := l.cluster("a", "b")
		c := l.dial(nodes[0].Addr().String(), client.Config{})
		for what, to := range map[string]rpc.CallOption{"any": rpc.Any(""), "peer": rpc.Peer("b"), "key": rpc.Key("k")} {
			if _, err := work.Call(t.Context(), c, &job{Do: "info"}, to, rpc.WithMetadata("k", "v")); err != nil {
				t.Fatal(err)
			}
			if got := await(t, "the call", seen); !maps.Equal(got.Metadata, map[string]string{"k": "v"}) {
				t.Errorf("%s: %+v", what, got)
			}
			if err := work.Notify(t.Context(), c, &job{Do: "info"}, to); err != nil {
				t.Fatal(err)
			}
			if got := await(t, "the one-way call", seen); got.Metadata != nil {
				t.Errorf("%s: %+v", what, got)
			}
			if err := work.Notify(t.Context(), c, &job{Do: "wait"}, to); err != nil { // does not wait for it
				t.Fatal(err)
			}
			release <- struct{}{}
		}
	})
}

// A node that answers nonsense causes an error, not a crash.
func TestClientRejectsInvalidReplies(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		liar := mux.Config{Network: l.Network("liar"), Name: "liar", Cluster: "lab", Handler: invalidReplies{}}
		ep, err := mux.NewEndpoint(liar)
		if err != nil {
			t.Fatal(err)
		}
		defer ep.Close()
		ln := l.Listen("liar")
		go func() {
			if nc, err := ln.Accept(); err == nil {
				ep.ServeConn(nc)
			}
		}()
		c := l.dial(ln.Addr().String(), client.Config{})
		for _, opt := range []rpc.CallOption{rpc.Any(""), rpc.Key("k"), rpc.Peer("b")} {
			_, err := work.Call(t.Context(), c, nil, opt)
			wantCode(t, err, rpc.Internal)
		}
		_, err = work.Gather(t.Context(), c, nil, rpc.Owners("k", 1))
		wantCode(t, err, rpc.Unavailable)
		if all, err := work.Gather(t.Context(), c, nil); rpc.CodeOf(err) != rpc.Unavailable || len(all) != 0 {
			t.Errorf("to all: %v, %v", all, err)
		}
	})
}

// invalidReplies gives answers that are well formed and wrong.
type invalidReplies struct{}

func (invalidReplies) ServeCall(in *mux.Incoming) {
	body := []byte{0xa1, 'x'}
	if method := string(in.Method); strings.HasPrefix(method, "mesh.") {
		body = []byte{0x80} // an empty reply
	}
	_ = in.Reply(mux.CodeOK, nil, body)
}
