package entity_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/apps/app"
	"github.com/meshnode/meshnode/entity/internal/apps/appproto"
	"github.com/meshnode/meshnode/entity/internal/hosting"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// script tells a handler what to do. It replies with the new balance.
type script struct {
	Add     int    `json:"add,omitempty"`
	Credit  int    `json:"credit,omitempty"` // by a message to the key "other"
	Later   int    `json:"later,omitempty"`  // by a timer, after a minute
	Cron    string `json:"cron,omitempty"`   // replaces that minute
	Cancel  bool   `json:"cancel,omitempty"`
	Publish bool   `json:"publish,omitempty"`
	Delete  bool   `json:"delete,omitempty"`
	Then    string `json:"then,omitempty"` // "fail", "panic" or "stall"
}

func (s *script) finish() error {
	switch s.Then {
	case "fail":
		return rpc.Errorf(rpc.NotFound, "no")
	case "panic":
		panic("no")
	case "stall":
		time.Sleep(10 * time.Second)
	}
	return nil
}

// storage returns the options for another kind that is stored like the harness's.
func (h *harness) storage() []entity.Option {
	if h.store == nil {
		return []entity.Option{entity.InMemory()}
	}
	return nil
}

func serveScriptsInGo(h *harness, n *node.Node) {
	kind := entity.New[int]("account", append(h.storage(), entity.Expire(time.Hour))...)
	run, events := entity.NewMethod[script, int](kind, "Run"), entity.NewEvents[int](kind)
	run.Handle(entity.NewHost(n, entity.WithStore(h.store)), func(ctx *entity.Context, balance *int, s *script) (_ *int, err error) {
		if *balance += s.Add; s.Credit != 0 {
			_, err = run.Send(ctx, n, "other", &script{Add: s.Credit})
		}
		if when := entity.After(time.Minute); s.Later != 0 {
			if s.Cron != "" {
				when = entity.Cron(s.Cron, "")
			}
			err = errors.Join(err, run.SetTimer(ctx, "t", when, &script{Add: s.Later}))
		}
		if s.Cancel {
			ctx.CancelTimer("t")
		}
		if s.Publish {
			err = errors.Join(err, events.Publish(ctx, balance))
		}
		if s.Delete {
			ctx.Delete()
		}
		return balance, errors.Join(err, s.finish())
	})
}

type scriptedApp struct{}

func (scriptedApp) Refresh(context.Context) {}

func (scriptedApp) Invoke(_ context.Context, req *appproto.Request) (*appproto.Response, error) {
	type object = map[string]any
	var balance int
	var s script
	if err := errors.Join(json.Unmarshal(req.State, &balance), json.Unmarshal(req.Request, &s), s.finish()); err != nil {
		return nil, err
	}
	balance += s.Add
	resp := object{"reply": balance, "delete": s.Delete}
	for member, effect := range map[string]struct {
		wanted bool
		value  any
	}{
		"state":         {s.Add != 0, balance},
		"send":          {s.Credit != 0, []object{{"method": "account.Run", "key": "other", "request": script{Add: s.Credit}}}},
		"cancel_timers": {s.Cancel, []string{"t"}},
		"publish":       {s.Publish, []int{balance}},
	} {
		if effect.wanted {
			resp[member] = effect.value
		}
	}
	if when := "after"; s.Later != 0 {
		if s.Cron != "" {
			when = "cron"
		}
		resp["timers"] = []object{{"name": "t", "method": "Run", "request": script{Add: s.Later}, when: cmp.Or(s.Cron, "1m")}}
	}
	text, _ := json.Marshal(resp)
	return appproto.ParseResponse(text)
}

func serveScriptsInApp(h *harness, n *node.Node) {
	host := app.NewHost(hosting.HostOf(entity.NewHost(n, entity.WithStore(h.store))))
	if err := host.Serve(appproto.Kind{Name: "account", Memory: h.store == nil, Expire: time.Hour}, scriptedApp{}); err != nil {
		h.t.Error(err)
	}
}

// behaviour is a sequence of calls to the key "x", and what can be observed 150 s later.
type behaviour struct {
	calls    []script
	move     bool          // the owner leaves after the calls
	wait     time.Duration // replaces the 150 s
	failures int
	balances string // of the entities that exist
	events   string
}

func transfer(then string) script {
	return script{Add: -10, Credit: 10, Later: 1, Publish: true, Then: then}
}

var behaviours = map[string]behaviour{
	"all effects commit":                 {calls: []script{transfer("")}, balances: "other=10 x=-9", events: " 1=-10"},
	"an error has no effects":            {calls: []script{transfer("fail"), transfer("fail"), transfer("fail")}, failures: 3},
	"a panic has no effects":             {calls: []script{{Add: 5}, transfer("panic")}, failures: 1, balances: "x=5"},
	"a timeout has no effects":           {calls: []script{{Add: 5}, transfer("stall")}, failures: 1, balances: "x=5"},
	"an invalid effect fails all":        {calls: []script{{Add: 1, Credit: 1, Later: 1, Cron: "never"}}, failures: 1},
	"an error deletes nothing":           {calls: []script{{Add: 5, Later: 1}, {Delete: true, Cancel: true, Then: "fail"}}, failures: 1, balances: "x=6"},
	"a read creates nothing":             {calls: []script{{}}},
	"a timer creates the entity":         {calls: []script{{Later: 1}}, wait: time.Second, balances: "x=0"},
	"an event creates the entity":        {calls: []script{{Publish: true}}, balances: "x=0", events: " 1=0"},
	"a timer is replaced":                {calls: []script{{Later: 1}, {Later: 2}}, balances: "x=2"},
	"a timer is canceled":                {calls: []script{{Later: 1}, {Cancel: true}}, balances: "x=0"},
	"a timer repeats":                    {calls: []script{{Later: 1, Cron: "@every 1m"}}, balances: "x=2"},
	"deleting cancels timers, and sends": {calls: []script{{Add: 1, Later: 1}, {Delete: true, Credit: 1}}, balances: "other=1"},
	"state and timers move":              {calls: []script{{Add: 5, Later: 1}}, move: true, balances: "x=6"},
	"a write postpones expiry":           {calls: []script{{Add: 1, Credit: 1, Later: 1}}, wait: time.Hour + 30*time.Second, balances: "x=2"},
}

func TestAllKindsBehaveAlike(t *testing.T) {
	t.Parallel()
	for handler, serve := range map[string]func(*harness, *node.Node){"Go": serveScriptsInGo, "app": serveScriptsInApp} {
		for name, b := range behaviours {
			t.Run(handler+"/"+name, func(t *testing.T) {
				forBothKinds(t, func(t *testing.T, h *harness) {
					h.Setup = func(n *node.Node) { serve(h, n) }
					b.check(t, h)
				})
			})
		}
	}
}

func (b behaviour) check(t *testing.T, h *harness) {
	run, n, failures := entity.NewMethod[script, int](h.kind, "Run"), h.start("a"), 0
	events := h.subscribe(n, "x", "")
	for _, s := range b.calls {
		if _, err := run.Call(t.Context(), n, "x", &s); err != nil {
			t.Log(err)
			failures++
		}
	}
	if b.move {
		n = h.start("b")
		events = h.subscribe(n, "x", "")
		if err := h.Stop("a"); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(cmp.Or(b.wait, 150*time.Second))
	var balances []string
	for e, err := range h.kind.List(t.Context(), n, "") {
		balance, callErr := run.Call(t.Context(), n, e.Key, nil)
		if err != nil || callErr != nil {
			t.Fatal(err, callErr)
		}
		balances = append(balances, fmt.Sprint(e.Key, "=", *balance))
	}
	expectText(t, "failures", fmt.Sprint(failures), fmt.Sprint(b.failures))
	expectText(t, "balances", strings.Join(balances, " "), b.balances)
	expectText(t, "events", events.String(), "open:0"+b.events)
}

func TestEffectsAfterTheHandlerHasReturnedFail(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		var leaked *entity.Context
		h.actions["leak"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) { leaked = ctx; return "", nil }
		n := h.start("a")
		h.mustDo(n, "x", "leak")
		_, sent := h.add.Send(context.WithoutCancel(leaked), n, "y", nil)
		for _, err := range []error{sent, h.publish(leaked, 1), h.events.Emit(leaked, nil), h.add.SetTimer(leaked, "t", entity.After(0), nil)} {
			wantError(t, err, rpc.FailedPrecondition, "has returned")
		}
	})
}

func TestOptionsThatDoNotApplyPanic(t *testing.T) {
	durable, inMemory := entity.New[int]("a"), entity.New[int]("b", entity.InMemory())
	keep := func(_ string, newer, _ *int) *int { return newer }
	for want, declare := range map[string]func(){
		"Takeovers":                 func() { entity.New[int]("a", entity.Takeovers()) },
		"InterruptAfter":            func() { entity.New[int]("a", entity.InterruptAfter(time.Second)) },
		"need InMemory":             func() { entity.New[int]("a", entity.Merge(keep)) },
		"the state is string":       func() { entity.New[string]("a", entity.InMemory(), entity.Merge(keep)) },
		"negative":                  func() { entity.New[int]("a", entity.Expire(-1)) },
		"NewQuery":                  func() { entity.NewMethod[int, int](durable, "M", entity.CachedRead()) },
		"not to b.Q":                func() { entity.NewQuery[int, int](inMemory, "Q", entity.CachedRead()) },
		"MessageRetries":            func() { entity.NewQuery[int, int](durable, "Q", rpc.MessageRetries(1, 0)) },
		"inline":                    func() { entity.NewMethod[int, int](durable, "M", rpc.Inline()) },
		"reserved":                  func() { entity.NewMethod[int, int](durable, "ListStates") },
		"already have the type int": func() { entity.NewEvents[int](durable); entity.NewEvents[string](durable) },
		"need WithStore":            func() { entity.NewHost(nil, entity.Retention(time.Hour)) },
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("%s; want a panic with %q", got, want)
				}
			}()
			declare()
		}()
	}
}

func TestMessageGetsTheTimeoutOfItsMethod(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.add, h.pause = entity.NewMethod[int, Account](h.kind, "Add", rpc.MethodTimeout(time.Minute)), 40*time.Second
		h.actions["send"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			return h.add.Send(ctx, nil, "x", new(1))
		}
		n := h.start("a")
		h.mustDo(n, "y", "send")
		time.Sleep(time.Minute)
		h.wantQuery(t, n, 1)
	})
}

func TestTimerOutlastsALongOutage(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		recovery := time.Now().Add(15 * time.Minute)
		h.actions["set"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			return "", h.do.SetTimer(ctx, "t", entity.After(0), new("tick"))
		}
		h.actions["tick"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			if a.Balance++; time.Now().Before(recovery) {
				return "", rpc.Unavailable
			}
			return "", nil
		}
		n := h.start("a")
		h.mustDo(n, "x", "set")
		time.Sleep(20 * time.Minute)
		h.wantQuery(t, n, 1)
	})
}

// ProcessOf implements appproto.App. The code of a test never changes.
func (scriptedApp) ProcessOf(string) uint64 { return 1 }
