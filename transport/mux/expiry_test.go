package mux

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// When a peer's certificate expires, it gets a goaway and its later calls are not served, even if
// it keeps sending them. In-flight calls complete.
func TestCertificateExpiryClosesConnection(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, newTLSNet(t, memnet.New(64<<10))}
		var served atomic.Int32
		release := make(chan struct{})
		h := l.host(Config{Name: "b", Limits: Limits{IdleTimeout: -1}, Handler: methods{
			"count": func(in *Incoming) { served.Add(1); _ = in.Reply(CodeOK, nil, nil) },
			"long":  func(in *Incoming) { <-release; _ = in.Reply(CodeOK, nil, []byte("done")) },
		}})
		expires := time.Now().Add(time.Hour) // of all certificates of the harness
		r := l.rawClient(h)
		_ = r.nc.SetDeadline(time.Time{})
		r.sendCall(1, "long")
		r.sendCall(3, "count")
		var told, ended time.Time
		var replies []uint64
		for id := uint64(5); ; {
			b, err := r.frames.next()
			if err != nil {
				ended = time.Now()
				break
			}
			var head wire.Header
			if _, err := wire.Parse(b, &head); err != nil {
				t.Fatal(err)
			}
			switch head.Kind {
			case wire.KindPing:
				r.send(func(b []byte) []byte { return wire.AppendPong(b, head.ID) })
			case wire.KindReply:
				replies = append(replies, head.ID)
			case wire.KindGoAway:
				told = time.Now()
				is(t, "goaway", connerr.FromCode(head.Code, ""), connerr.ErrCertificateExpired, false)
				r.sendCall(id, "count")
				time.Sleep(defaultKeepaliveTimeout)
				r.sendCall(id+2, "count")
				close(release)
			}
		}
		if late := told.Sub(expires); late < 0 || late > defaultKeepalive/ticksPerKeepalive+time.Second {
			t.Errorf("told %v after the end", late)
		}
		if took := ended.Sub(told); took < defaultKeepaliveTimeout || took > 2*defaultKeepaliveTimeout+defaultKeepalive {
			t.Errorf("closed %v after it was told", took)
		}
		same(t, "calls that were served", served.Load(), 1)
		same(t, "replies", len(replies), 2)
		counts(t, h.Endpoint, connsExpired, 1)
		testkit.Eventually(t, waitTimeout, "no connection", func() bool { return h.Conns() == 0 })
	})
}

// A connection outlives the peer's certificate for as long as AllowExpired returns true.
func TestAllowExpired(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, newTLSNet(t, memnet.New(64<<10))}
		var allow atomic.Bool
		allow.Store(true)
		h := l.host(Config{
			Name: "b", Handler: echo{}, Limits: Limits{IdleTimeout: -1},
			AllowExpired: func(id Identity) bool { return id.Name == "a" && allow.Load() },
		})
		a, client := l.dial(l.endpoint(Config{Name: "a", Limits: Limits{IdleTimeout: -1}}), h), l.dial(l.endpoint(Config{Limits: Limits{IdleTimeout: -1}}), h)
		for range 100 {
			time.Sleep(time.Minute)
			call(t, a, "echo", nil)
		}
		is(t, "the client", client.Err(), connerr.ErrCertificateExpired, false)
		allow.Store(false)
		time.Sleep(defaultKeepalive)
		is(t, "the member", a.Err(), connerr.ErrCertificateExpired, false)
	})
}
