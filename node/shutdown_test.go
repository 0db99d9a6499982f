package node_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// shutdownPair has the nodes a and b, which serve a service with a handoff.
type shutdownPair struct {
	*testcluster.Cluster[node.Config, *node.Node]
	t         *testing.T
	exportErr error // set before a leave
}

var shutdownWork = rpc.NewMethod[time.Duration, struct{}]("work.Sleep", rpc.MethodTimeout(time.Hour))

func runShutdownPair(t *testing.T, test func(*testing.T, *shutdownPair)) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		p := &shutdownPair{t: t}
		p.Cluster = testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{
				Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger, Table: router.Params{Partitions: 16},
			}
		})
		p.Setup = func(n *node.Node) {
			shutdownWork.Handle(n, func(ctx context.Context, d *time.Duration) (*struct{}, error) {
				select {
				case <-time.After(*d):
				case <-ctx.Done():
				}
				return nil, nil
			})
			rpc.NewMethod[struct{}, struct{}]("kept.Get").Handle(n, func(context.Context, *struct{}) (*struct{}, error) { return nil, nil })
			export := func(uint32, io.Writer) error {
				select {
				case <-n.Stopping():
					return p.exportErr
				default:
					return nil
				}
			}
			if err := n.OnHandoff("kept", node.Handoff{Export: export, Import: func(*node.Arrival) error { return nil }}); err != nil {
				t.Fatal(err)
			}
		}
		p.Start("a")
		p.Start("b")
		p.Agree()
		time.Sleep(time.Second) // for the first handoff
		test(t, p)
	})
}

// shutDown makes a node begin to leave, and returns a function that waits for the outcome.
func (p *shutdownPair) shutDown(name string) func() (*adminrpc.ShutdownEvent, error) {
	p.t.Helper()
	c, err := client.Dial(p.t.Context(), p.Node(name).Addr().String(), client.Config{Network: p.Network("client")})
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(c.Close)
	stream, err := adminrpc.Shutdown.Open(p.t.Context(), c)
	if err != nil {
		p.t.Fatal(err)
	}
	sendErr := stream.Send(&adminrpc.ShutdownRequest{})
	if _, err := stream.Recv(); errors.Join(sendErr, err) != nil {
		p.t.Fatal(sendErr, err)
	}
	return stream.Recv
}

func TestShutdownReportsItsOutcome(t *testing.T) {
	for name, test := range map[string]struct {
		call      time.Duration
		exportErr error
		want      string
	}{
		"clean":           {call: 2 * time.Second},
		"an endless call": {call: time.Hour, want: "still running"},
		"exports fail":    {exportErr: errors.New("the disk is full"), want: "the disk is full"},
	} {
		t.Run(name, func(t *testing.T) {
			runShutdownPair(t, func(t *testing.T, p *shutdownPair) {
				p.exportErr = test.exportErr
				began := time.Now()
				go func() { _, _ = shutdownWork.Call(t.Context(), p.Node("b"), &test.call, rpc.Peer("a")) }()
				time.Sleep(100 * time.Millisecond)
				got, err := p.shutDown("a")()
				if err != nil || (got.Type == adminrpc.ShutdownDrained) != (test.want == "") || !strings.Contains(got.Error, test.want) || got.Discarded != nil {
					t.Fatalf("got %+v, %v; want %q", got, err, test.want)
				}
				if took := time.Since(began); test.want == "" && (took < test.call || took > test.call+time.Second) {
					t.Errorf("the outcome came after %v, and the call took %v", took, test.call)
				}
				if err := p.Node("a").Stop(t.Context()); (err == nil) != (test.want == "") {
					t.Errorf("Stop: %v", err)
				}
			})
		})
	}
}

func TestShutdownConfirmsNothingAfterACrash(t *testing.T) {
	for name, crash := range map[string]func(*shutdownPair){
		"kill":  func(p *shutdownPair) { p.Crash("a") },
		"Close": func(p *shutdownPair) { p.Node("a").Close() },
	} {
		t.Run(name, func(t *testing.T) {
			runShutdownPair(t, func(t *testing.T, p *shutdownPair) {
				p.exportErr = errors.New("not yet")
				outcome := p.shutDown("a")
				time.Sleep(time.Second)
				crash(p)
				if got, err := outcome(); err == nil && got.Type == adminrpc.ShutdownDrained {
					t.Errorf("got %+v", got)
				}
			})
		})
	}
}

// The check before the leave cannot know that the other member is about to leave too.
func TestShutdownReportsStateThatItHasDiscarded(t *testing.T) {
	runShutdownPair(t, func(t *testing.T, p *shutdownPair) {
		first, second := p.shutDown("a"), p.shutDown("b")
		a, errA := first()
		b, errB := second()
		if errA != nil || errB != nil || !slices.Contains(slices.Concat(a.Discarded, b.Discarded), "kept") {
			t.Errorf("got %+v, %v and %+v, %v", a, errA, b, errB)
		}
	})
}
