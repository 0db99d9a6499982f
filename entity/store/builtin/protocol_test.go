package builtin_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// speak sends data to each method of the protocol that takes bytes, and returns the errors.
func speak(ctx context.Context, caller rpc.Caller, data []byte, opts ...rpc.CallOption) map[string]error {
	errs := map[string]error{}
	for _, name := range []string{wire.RaftMethod, "mesh.StoreCall"} {
		_, errs[name] = rpc.NewMethod[[]byte, []byte](name).Call(ctx, caller, &data, opts...)
	}
	for _, name := range []string{"mesh.StoreRaftLarge", "mesh.StoreCallLarge", "mesh.StoreSnapshot", "mesh.StoreExport"} {
		stream, err := rpc.NewStream[[]byte, []byte](name).Open(ctx, caller, opts...)
		if err == nil {
			_, _ = stream.Send(&data), stream.CloseSend() // Recv returns the error
			for err == nil {
				_, err = stream.Recv()
			}
			stream.Close()
		}
		if errs[name] = err; errors.Is(err, io.EOF) {
			errs[name] = nil
		}
	}
	return errs
}

func TestOnlyMembersSpeakTheProtocol(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		leader := c.create("a", "b", "c", "x")[0]
		outsider, err := client.Dial(t.Context(), c.Node(leader).Addr().String(), client.Config{Network: c.Network("client")})
		if err != nil {
			t.Fatal(err)
		}
		defer outsider.Close()
		for who, test := range map[string]struct {
			caller rpc.Caller
			opts   []rpc.CallOption
		}{
			"a client":           {outsider, []rpc.CallOption{rpc.Peer(leader)}},
			"a forwarded caller": {c.Node("x"), []rpc.CallOption{rpc.Peer(leader), rpc.OnBehalf(rpc.Identity{Name: "b", Role: rpc.RoleAdmin})}},
		} {
			errs := speak(t.Context(), test.caller, []byte{1}, test.opts...)
			for _, name := range []string{"mesh.StoreProbe", "mesh.StoreBootstrap"} {
				_, errs[name] = rpc.NewMethod[struct{}, struct{}](name).Call(t.Context(), test.caller, nil, test.opts...)
			}
			for name, err := range errs {
				if !errors.Is(err, rpc.PermissionDenied) {
					t.Errorf("%s calls %s: %v", who, name, err)
				}
			}
		}
		if c.metric(leader, `rejected_total{reason="not_member"}`) <= 0 {
			t.Error("the rejections were not counted")
		}
	})
}

func TestMalformedBytesFromAMember(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c", "x")
		before, r := c.replicaIDs(), rand.New(rand.NewPCG(1, 1))
		id, _ := strconv.ParseUint(c.status("x").ID, 16, 64)
		header := append(binary.LittleEndian.AppendUint64(nil, id), make([]byte, 9)...)
		for i := range testkit.Size(100, 3000) {
			data := append([]byte{}, header[:min(i, len(header))]...)
			for range r.IntN(12) {
				data = append(data, []byte{byte(r.IntN(8)), byte(r.IntN(256)), 0xff}[r.IntN(3)])
			}
			for name, err := range speak(t.Context(), c.Node("x"), append(data, 1), rpc.Peer(voters[i%2])) {
				if err != nil && !errors.Is(err, rpc.InvalidArgument) {
					t.Errorf("%s with %x: %v", name, data, err)
				}
			}
		}
		c.awaitHealthy()
		if c.metric(voters[0], `rejected_total{reason="malformed"}`) <= 0 || !maps.Equal(before, c.replicaIDs()) {
			t.Error("the rejections were not counted, or the replicas have changed")
		}
		c.crash(voters...) // the log may hold malformed commits
		c.start(voters...)
		c.verify("x")
	})
}

// The long form of the tests runs the whole conformance suite like this.
func TestLargeRequestsAndReplies(t *testing.T) {
	for _, relayed := range []bool{false, true} {
		subScenario(t, fmt.Sprint("relayed ", relayed), func(t *testing.T, c *cluster) {
			c.cfg.Replicas = 7
			var names []string
			for _, first := range "abcdefgx" {
				names = append(names, string(first)+strings.Repeat("n", 62))
				c.Start(names[len(names)-1], func(cfg *node.Config) { cfg.Limits.Transport.MaxBody = smallestBody })
			}
			via := names[7]
			if err := c.store(via).Init(t.Context()); err != nil {
				t.Fatal(err)
			}
			if leader := c.awaitHealthy()[0]; relayed {
				c.fill(via, 1)
				c.Cut(via, leader)
			}
			c.fill(via, 1)
			if err := c.put(via, "large", 100<<10); err != nil {
				t.Fatal(err)
			}
			c.verify(via)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			exported := 0
			if err := c.store(via).Export(ctx, store.ExportQuery{}, func(store.Item) error { exported++; return nil }); err != nil || exported < len(c.acked) {
				t.Errorf("%d of %d entities were exported: %v", exported, len(c.acked), err)
			}
		})
	}
}

func TestOpenRejects(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.Setup = nil
		n := c.Build(c.Config("a"))
		for _, cfg := range []builtin.Config{{Replicas: 2}, {Replicas: 9}, {ReplaceAfter: time.Millisecond}, {ElectionTimeout: time.Millisecond}} {
			if _, err := builtin.Open(n, cfg); !errors.Is(err, node.ErrConfig) {
				t.Errorf("%+v: %v", cfg, err)
			}
		}
		s, err := builtin.Open(n, c.cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		for _, cfg := range []builtin.Config{c.cfg, {}} {
			if _, err := builtin.Open(n, cfg); err == nil {
				t.Errorf("a second store with %+v was opened", cfg)
			}
		}
		small := c.Config("b")
		small.Limits.Transport.MaxBody = smallestBody - 1
		if _, err := builtin.Open(c.Build(small), c.cfg); !errors.Is(err, node.ErrConfig) {
			t.Errorf("with a small MaxBody: %v", err)
		}
	})
}

func TestLoadSpansSeveralReplies(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.cfg.Replicas = 1
		c.create("a", "b")
		if err := c.put("b", "large", 1<<20); err != nil {
			t.Fatal(err)
		}
		reads := slices.Repeat([]store.Read{{Entity: entityID("large")}, {Entity: entityID("absent")}}, 9)
		values, err := c.store("b").Load(t.Context(), reads)
		if err != nil || len(values) != len(reads) {
			t.Fatalf("%d values: %v", len(values), err)
		}
		for i, v := range values {
			if v.Record.Entity != reads[i].Entity || (v.Record.Version != 0) != (i%2 == 0) {
				t.Errorf("value %d is of %v, with version %d", i, v.Record.Entity, v.Record.Version)
			}
		}
	})
}
