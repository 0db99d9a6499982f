//go:build process

package proctest

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/builtin"
	"github.com/meshnode/meshnode/store/mongodb"
	"github.com/meshnode/meshnode/store/postgres"
)

// storeLocation says where the workers of a test keep their state. Exactly one field is set.
type storeLocation struct {
	url  string // of PostgreSQL or MongoDB
	root string // holds each worker's directory of the built-in store
}

// onPostgres starts a server, and creates the store in its default schema.
func onPostgres(t *testing.T) storeLocation {
	url := pgtest.Start(t).URL()
	initPostgres(t, url, "")
	return storeLocation{url: url}
}

func initPostgres(t *testing.T, url, schema string) {
	db, err := postgres.Open(t.Context(), postgres.Config{URL: url, Password: pgtest.Password, Schema: schema})
	must(t, err)
	defer db.Close()
	must(t, db.Init(t.Context()))
}

func onBuiltin(t *testing.T) storeLocation { return storeLocation{root: t.TempDir()} }

// of returns the flag -store of the named worker.
func (l storeLocation) of(name string) string {
	if l.url != "" {
		return l.url
	}
	return filepath.Join(l.root, name, "store")
}

// storeObserver is a node in the test's process that calls the workers and reads their store.
type storeObserver struct {
	t     *testing.T
	n     *node.Node
	store store.Store
}

// startObserver joins the workers, and waits until the given number of them serve service. It then
// initializes the built-in store, if they use it.
func startObserver(t *testing.T, cfg node.Config, where storeLocation, service string, workers int) *storeObserver {
	t.Helper()
	cfg.Name, cfg.Observer, cfg.Limits.Damping = "load", true, -1
	n, err := node.New(cfg)
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	o := &storeObserver{t: t, n: n}
	switch {
	case strings.HasPrefix(where.url, "mongodb"):
		db, err := mongodb.Open(ctx, mongodb.Config{URL: where.url})
		must(t, err)
		t.Cleanup(db.Close)
		must(t, db.Init(ctx))
		o.store = db
	case where.url != "":
		db, err := postgres.Open(ctx, postgres.Config{URL: where.url, Password: pgtest.Password})
		must(t, err)
		t.Cleanup(db.Close)
		must(t, db.Init(ctx))
		o.store = db
	default:
		s, err := builtin.Open(n, builtin.Config{})
		must(t, err)
		t.Cleanup(s.Close)
		o.store = s
	}
	t.Cleanup(n.Close)
	must(t, n.Start(ctx))
	o.awaitOwners(service, workers)
	if s, ok := o.store.(*builtin.Store); ok {
		must(t, s.Init(ctx))
		o.awaitVoters()
	}
	return o
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (o *storeObserver) awaitOwners(service string, want int) {
	o.t.Helper()
	testkit.EventuallyWithReason(o.t, testkit.Timeout, func() bool { return o.n.TableOf(service).Len() == want },
		func() string {
			return fmt.Sprintf("%d members serve %s; want %d", o.n.TableOf(service).Len(), service, want)
		})
}

// awaitVoters waits until the built-in store has exactly its requested replicas, all of them have
// caught up, and none has one of the given ids. It returns them, the leader first.
func (o *storeObserver) awaitVoters(removed ...string) (voters []admin.StoreNode) {
	o.t.Helper()
	var why string
	testkit.EventuallyWithReason(o.t, testkit.Timeout, func() bool {
		status, err := admin.StoreStatus.Call(o.t.Context(), o.n, nil, rpc.Timeout(10*time.Second))
		if err != nil {
			why = err.Error()
			return false
		}
		text, _ := json.Marshal(status) // it has no field that can fail
		why, voters = string(text), slices.DeleteFunc(status.Nodes, func(n admin.StoreNode) bool { return n.Role == "spare" })
		leader := slices.IndexFunc(voters, func(n admin.StoreNode) bool { return n.Role == "leader" })
		// Without a size, the node has not answered, and Healthy may describe its earlier process.
		unsettled := func(n admin.StoreNode) bool {
			return n.Role == "learner" || !n.Healthy || n.Bytes == 0 || slices.Contains(removed, n.Replica)
		}
		if status.Problem != "" || leader < 0 || len(voters) != status.Replicas || slices.ContainsFunc(voters, unsettled) {
			<-time.After(50 * time.Millisecond) // each status probes all members
			return false
		}
		voters[0], voters[leader] = voters[leader], voters[0]
		return true
	}, func() string { return "the store's voters do not settle: " + why })
	return voters
}

// messages returns up to 1000 messages and timers that have a status.
func (o *storeObserver) messages(status store.Status) ([]store.Message, error) {
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Second)
	defer cancel()
	return o.store.Messages(ctx, store.MessageQuery{Status: status, Limit: 1000})
}

// deadLetters waits until the store answers, and returns its dead letters.
func (o *storeObserver) deadLetters() (dead []store.Message) {
	o.t.Helper()
	var err error
	testkit.EventuallyWithReason(o.t, testkit.Timeout, func() bool { dead, err = o.messages(store.Dead); return err == nil }, func() string { return err.Error() })
	return dead
}

// undelivered returns an error unless all messages and timers are delivered.
func (o *storeObserver) undelivered() error {
	pending, err := o.messages(store.Pending)
	if len(pending) > 0 {
		return fmt.Errorf("%d messages are pending, such as %+v", len(pending), pending[0])
	}
	return err
}
