package mesh

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/simulation/simtime"
)

// A peer whose certificate has expired is told so, and none of its calls is served any more, even
// if it goes on with them. What is under way is finished first.
func TestExpiredPeer(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, newTLSNet(t, newMemNet(64<<10))}
		var served atomic.Int32
		release := make(chan struct{})
		h := l.host(Config{Name: "b", Limits: Limits{IdleTimeout: -1}, Handler: methods{
			"count": func(in *Incoming) { served.Add(1); _ = in.Reply(CodeOK, nil, nil) },
			"long":  func(in *Incoming) { <-release; _ = in.Reply(CodeOK, nil, []byte("done")) },
		}})
		expires := time.Now().Add(time.Hour) // of all certificates of the lab
		r := l.greeted(h)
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
				is(t, "goaway", reason(head.Code).err(""), ErrCertificateExpired, false)
				r.sendCall(id, "count")
				time.Sleep(DefaultKeepaliveTimeout)
				r.sendCall(id+2, "count")
				close(release)
			}
		}
		if late := told.Sub(expires); late < 0 || late > DefaultKeepalive/ticksPerKeepalive+time.Second {
			t.Errorf("told %v after the end", late)
		}
		if took := ended.Sub(told); took < DefaultKeepaliveTimeout || took > 2*DefaultKeepaliveTimeout+DefaultKeepalive {
			t.Errorf("closed %v after it was told", took)
		}
		same(t, "calls that were served", served.Load(), 1)
		same(t, "replies", len(replies), 2)
		counts(t, h.Endpoint, ConnsExpired, 1)
		eventually(t, "no connection", func() bool { return h.Conns() == 0 })
	})
}

// Who is vouched for stays for as long as that holds.
func TestExpiredPeerIsVouchedFor(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, newTLSNet(t, newMemNet(64<<10))}
		var vouched atomic.Bool
		vouched.Store(true)
		h := l.host(Config{
			Name: "b", Handler: echo{}, Limits: Limits{IdleTimeout: -1},
			Vouched: func(id Identity) bool { return id.Name == "a" && vouched.Load() },
		})
		a, client := l.dial(l.endpoint(Config{Name: "a", Limits: Limits{IdleTimeout: -1}}), h), l.dial(l.endpoint(Config{Limits: Limits{IdleTimeout: -1}}), h)
		for range 100 {
			time.Sleep(time.Minute)
			call(t, a, "echo", nil)
		}
		is(t, "the client", client.Err(), ErrCertificateExpired, false)
		vouched.Store(false)
		time.Sleep(DefaultKeepalive)
		is(t, "the member", a.Err(), ErrCertificateExpired, false)
	})
}
