package clustertest

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	year  = 365 * 24 * time.Hour
	delay = 15 * time.Minute // longer than a message is retried after any outage
)

// delays is a node with one pending delay of each sort.
type delays struct {
	t      *testing.T
	c      *testcluster.Cluster[node.Config, *node.Node]
	store  store.Store
	waiter workflow.Workflow[struct{}, bool]
	arm    entity.Method[int, struct{}, struct{}]
	ended  sync.Map // the name of a delay → true
	seen   sync.Map // the id of a run → its first Now
}

func startDelays(t *testing.T) *delays {
	kind := entity.New[int]("alarm")
	d := &delays{t: t, c: newCluster(t, nil), store: store.NewMemory(), waiter: workflow.New[struct{}, bool]("waiter")}
	d.arm = entity.NewMethod[struct{}, struct{}](kind, "Arm")
	ring := entity.NewMethod[string, struct{}](kind, "Ring")
	d.c.Setup = func(n *node.Node) {
		host := entity.NewHost(n, entity.WithStore(d.store), entity.MaxDowntime(30*time.Second))
		d.waiter.Handle(host, d.wait)
		d.arm.Handle(host, func(ctx *entity.Context, _ *int, _ *struct{}) (*struct{}, error) {
			return nil, errors.Join(
				ring.SetTimer(ctx, "after", entity.After(delay), new("after")),
				ring.SetTimer(ctx, "every", entity.Every(delay), new("every")),
				ring.SetTimer(ctx, "failing", entity.After(0), new("failing")))
		})
		ring.Handle(host, func(_ *entity.Context, _ *int, name *string) (*struct{}, error) {
			if *name == "failing" {
				return nil, rpc.Errorf(rpc.Unavailable, "not yet")
			}
			d.ended.Store(*name, true)
			return nil, nil
		})
	}
	n := d.c.Start("a")
	_, err := d.arm.Call(t.Context(), n, "k", nil, rpc.IdempotencyKey("once"))
	must(t, err)
	for _, id := range []string{"timeout", "signaled", "sleep", "backoff"} {
		must(t, d.waiter.Start(t.Context(), n, id, struct{}{}))
	}
	time.Sleep(time.Second)
	return d
}

func (d *delays) wait(run *workflow.Run, _ struct{}) (signaled bool, err error) {
	if first, _ := d.seen.LoadOrStore(run.ID(), run.Now()); first != run.Now() {
		d.t.Errorf("%s has seen %v, and then %v", run.ID(), first, run.Now())
	}
	switch run.ID() {
	case "sleep":
		err = run.Sleep("nap", delay)
	case "backoff":
		fail := func(*workflow.Attempt) (bool, error) { return false, errors.New("not yet") }
		_, err = workflow.Step(run, "fail", fail, workflow.Retries(2, 2*delay))
	default:
		_, signaled, err = workflow.Signal[int](run, "ok", workflow.Timeout(delay))
	}
	d.ended.Store(run.ID(), true)
	return signaled, err
}

// restore takes a backup, calls between, and restores the backup by force.
func (d *delays) restore(between func(file []byte, summary backup.Summary)) {
	file, summary := download(d.t, d.c, "a")
	if between != nil {
		between(file, summary)
	}
	_, err := backup.Upload(d.t.Context(), d.c.Node("a"), bytes.NewReader(file), summary, backup.Options{Replace: true, Foreign: true})
	must(d.t, err)
}

// replaceStore restarts the node with a new store, whose time is a year ahead, and with a wall clock that is ahead by skew.
func (d *delays) replaceStore(skew time.Duration) {
	d.c.Crash("a")
	d.store = store.NewMemory()
	must(d.t, d.store.Advance(d.t.Context(), time.Now().Add(year)))
	d.c.Start("a", func(cfg *node.Config) {
		network := cfg.Network.(simhook.Network)
		network.Hooks = &simhook.Hooks{Skew: func() time.Duration { return skew }}
		cfg.Network = network
	})
	time.Sleep(time.Second)
}

// failingAdvance interrupts a restore just before or after it advances store time.
type failingAdvance struct {
	store.Store
	applies bool
}

func (s failingAdvance) Advance(ctx context.Context, t time.Time) error {
	if s.applies {
		_ = s.Store.Advance(ctx, t)
	}
	return store.ErrUnavailable
}

func (d *delays) resumeRestore(advances bool) {
	d.restore(func(file []byte, summary backup.Summary) {
		if _, err := backup.Restore(d.t.Context(), failingAdvance{d.store, advances}, bytes.NewReader(file), summary, true); err == nil {
			d.t.Fatal("the restore was not interrupted")
		}
		time.Sleep(25 * time.Second)
	})
}

// timeless makes a backup that lacks its time, like those of release 0.2.
type timeless struct{ store.Store }

func (timeless) Info(context.Context) (store.Info, error) { return store.Info{ID: 1}, nil }

func (d *delays) restoreTimeless() {
	var file bytes.Buffer
	must(d.t, backup.Write(d.t.Context(), timeless{d.store}, &file))
	summary, err := backup.Verify(bytes.NewReader(file.Bytes()))
	must(d.t, err)
	d.replaceStore(year)
	_, err = backup.Upload(d.t.Context(), d.c.Node("a"), &file, summary, backup.Options{})
	must(d.t, err)
}

func TestRestoreShortensNoDelay(t *testing.T) {
	for name, restore := range map[string]func(*delays){
		"forced":                  func(d *delays) { d.restore(nil) },
		"repeated":                func(d *delays) { d.restore(nil); d.restore(nil); d.restore(nil) },
		"resumed before the step": func(d *delays) { d.resumeRestore(false) },
		"resumed after the step":  func(d *delays) { d.resumeRestore(true) },
		"store ahead":             func(d *delays) { d.restore(func([]byte, backup.Summary) { d.replaceStore(0) }) },
		"all clocks ahead":        func(d *delays) { d.restore(func([]byte, backup.Summary) { d.replaceStore(year) }) },
		"release 0.2":             (*delays).restoreTimeless,
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				d := startDelays(t)
				due := time.Now().Add(delay)
				restore(d)
				d.wantEndAt(due)
			})
		})
	}
}

func (d *delays) wantEndAt(due time.Time) {
	t, ctx, n := d.t, d.t.Context(), d.c.Node("a")
	runs := []string{"timeout", "sleep", "backoff"}
	for _, id := range runs { // Each run replays its journal.
		must(t, d.waiter.Signal(ctx, n, id, "other", 0))
	}
	time.Sleep(time.Until(due) - 35*time.Second)
	for name := range d.ended.Range {
		t.Errorf("the delay %q has ended early", name)
	}
	if backlog, err := d.store.Backlog(ctx); err != nil || backlog.Dead > 0 {
		t.Errorf("the time for a timer's retries has ended early: %+v, %v", backlog, err)
	}
	must(t, d.waiter.Signal(ctx, n, "signaled", "ok", 0))
	if signaled, err := d.waiter.Result(ctx, n, "signaled"); !signaled {
		t.Errorf("a signal has not arrived in time: %v", err)
	}
	time.Sleep(90 * time.Second) // An interruption need not count.
	for _, name := range []string{"timeout", "sleep", "after", "every"} {
		if _, ok := d.ended.Load(name); !ok {
			t.Errorf("the delay %q is late", name)
		}
	}
}
