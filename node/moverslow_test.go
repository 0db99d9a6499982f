package node

import (
	"context"
	"io"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
	"github.com/meshnode/meshnode/internal/simulation/simtime"
	"github.com/meshnode/meshnode/rpc"
)

// simulated runs a test in virtual time. The nodes of its lab are at 10.0.0.1:7101, 10.0.0.2:7101
// and so on. They refuse the method that is denied, which may be empty.
func simulated(t *testing.T, denied string, test func(*testing.T, *harness, *simnet.Net)) {
	simtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // memberlist's probes outlive their nodes
		l, network, addr := newLab(t), simnet.New(simnet.Config{Seed: 1}), netip.MustParseAddr("10.0.0.0")
		l.edit = func(cfg *Config) {
			addr = addr.Next()
			cfg.Network, cfg.Bind = network.Host(cfg.Name, addr).Boot(), addr.String()+":7101"
			cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, about *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				if about.Method == denied {
					return nil, rpc.Errorf(rpc.PermissionDenied, "not here")
				}
				return next(ctx, req)
			}}
		}
		test(t, l, network)
	})
}

// Nothing is lost, or served too early, because moving takes its time.
func TestSlowHandovers(t *testing.T) {
	for name, slow := range map[string]func(*Handover){
		"every Import asks a database": func(h *Handover) {
			take := h.Import
			h.Within = time.Second
			h.Import = func(a *Arrival) error { <-time.After(50 * time.Millisecond); return take(a) }
		},
		"a Write waits for longer than Export may": func(h *Handover) {
			export, first := h.Export, true
			h.Within, h.Rate = 4*time.Second, 100_000
			h.Export = func(p uint32, w io.Writer) error {
				if first {
					first = false
					_, _ = io.WriteString(w, strings.Repeat(" ", 3*transferSize+1))
					<-time.After(5 * time.Millisecond)
				}
				return export(p, w)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulated(t, "", func(t *testing.T, l *harness, _ *simnet.Net) {
				for i, name := range []string{"a", "b"} {
					n, _ := l.tallying(name, slow)
					agree(t, l.nodes...)
					if failed := count(t, n, i+1); len(failed) > 0 {
						t.Errorf("with %s: %.300v", name, failed)
					}
				}
			})
		})
	}
}

// After a transfer has failed, one Import that hangs holds up no other partition. The former owner
// drops what it had, and the log does not have a line for each partition.
func TestAfterFailedTransfer(t *testing.T) {
	simulated(t, Transfer.Name(), func(t *testing.T, l *harness, _ *simnet.Net) {
		a, former := l.tallying("a")
		count(t, a, 1)
		var hangs atomic.Bool
		b, _ := l.tallying("b", func(h *Handover) {
			take := h.Import
			h.Within = time.Second
			h.Import = func(a *Arrival) error {
				if !hangs.Swap(true) {
					<-t.Context().Done()
				}
				return take(a)
			}
		})
		agree(t, a, b)
		if _, err := countUp.Call(t.Context(), b, nil, rpc.Key(keysOf(b, "b", 1)[0])); err != nil {
			t.Error(err)
		}
		<-time.After(5 * time.Second)
		former.mu.Lock()
		defer former.mu.Unlock()
		if has, owns := len(former.of), len(a.Table().Owned("a")); has != owns {
			t.Errorf("a has the state of %d partitions, and owns %d", has, owns)
		}
		if lines := strings.Count(l.log("b").String(), "begins without its state"); lines == 0 || lines > 50 {
			t.Errorf("%d lines about %d partitions", lines, b.Count(HandoverFailures))
		}
	})
}

// A partition that comes back is not imported while its former state is still being dropped.
func TestImportWaitsForDrop(t *testing.T) {
	simulated(t, "", func(t *testing.T, l *harness, _ *simnet.Net) {
		dropping, dropped := make(chan struct{}), atomic.Bool{}
		n, _ := l.tallying("a", func(h *Handover) {
			h.Drop = func(uint32) { close(dropping); <-time.After(time.Second); dropped.Store(true) }
		})
		m := n.routing.findSpace("tally").mover.Load()
		go m.drop("b", 7, func() bool { return true })
		<-dropping
		if err := m.take(&Arrival{Gain: Gain{Partition: 7}}); err != nil || !dropped.Load() {
			t.Errorf("Import returned %v; Drop had returned: %v", err, dropped.Load())
		}
	})
}
