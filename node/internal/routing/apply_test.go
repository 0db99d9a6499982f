package routing

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/transport/mux"
)

// A client validates the membership events that it receives from a member.
func TestApplyRejectsInvalidEvents(t *testing.T) {
	t.Parallel()
	r, err := New(t.Context(), Config{Name: "a client", Weight: 1, ProbeTimeout: time.Second, External: true, Stats: stats.New()})
	if err != nil {
		t.Fatal(err)
	}
	if r.Endpoint, err = mux.NewEndpoint(mux.Config{}); err != nil {
		t.Fatal(err)
	}
	defer r.Endpoint.Close()
	good := adminrpc.WatchMember{Name: "a", Addr: "127.0.0.1:1", Weight: 1, State: "serving"}
	for name, corrupt := range map[string]func(*adminrpc.WatchEvent, *adminrpc.WatchMember){
		"partitions": func(e *adminrpc.WatchEvent, _ *adminrpc.WatchMember) { e.Partitions = 3 },
		"address":    func(_ *adminrpc.WatchEvent, m *adminrpc.WatchMember) { m.Addr = "x" },
		"weight":     func(_ *adminrpc.WatchEvent, m *adminrpc.WatchMember) { m.Weight = -1 },
		"state":      func(_ *adminrpc.WatchEvent, m *adminrpc.WatchMember) { m.State = "asleep" },
		"services":   func(_ *adminrpc.WatchEvent, m *adminrpc.WatchMember) { m.Services = []byte("abc") },
		"name":       func(_ *adminrpc.WatchEvent, m *adminrpc.WatchMember) { m.Name = "" },
	} {
		e, m := &adminrpc.WatchEvent{All: true, Partitions: 64, Slack: 50}, good
		corrupt(e, &m)
		e.Changed = []adminrpc.WatchMember{m}
		if err := r.Apply(e); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if err := r.Apply(&adminrpc.WatchEvent{All: true, Partitions: 64, Slack: 50, Changed: []adminrpc.WatchMember{good}}); err != nil || r.View().Table.Len() != 1 {
		t.Errorf("%v, %d owners", err, r.View().Table.Len())
	}
}
