package outbox

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, patience)) }

// patience is how long a test waits for an expected event.
const patience = 30 * time.Second

type (
	add struct {
		N    uint64
		Then string // a key to which the handler adds the same, with a durable call
		Fail string // the code with which the handler fails after its writes
	}
	sum struct{ Sum, Calls uint64 }
)

var (
	addMethod = rpc.NewMethod[add, sum]("test.Add")
	getMethod = rpc.NewMethod[string, sum]("test.Get", rpc.Idempotent())
)

// machine is one node with a box. It can be started again with the files that it left.
type machine struct {
	h     *harness
	name  string
	dir   string
	n     *node.Node
	box   *Box
	table *router.Table // the latest table seen
	mu    sync.Mutex
	ran   []string // IDs and arguments of all calls that handlers ran, including undone ones
}

// harness is a cluster of machines in this process.
type harness struct {
	testing.TB
	cluster string
	cfg     Config
	serve   func(*machine)     // registers further handlers
	node    func(*node.Config) // changes how machines' nodes are configured
	nodes   map[string]*machine
}

func newHarness(t testing.TB) *harness {
	return &harness{
		TB: t, cluster: fmt.Sprintf("outbox-%d-%s", os.Getpid(), t.Name()), nodes: map[string]*machine{},
		cfg: Config{BackoffMax: 200 * time.Millisecond, Logger: zerolog.New(zerolog.NewTestWriter(t)).Level(zerolog.WarnLevel)},
	}
}

// start starts a machine, for the first time or again.
func (h *harness) start(name string) *machine {
	h.Helper()
	m := h.nodes[name]
	if m == nil {
		m = &machine{h: h, name: name, dir: filepath.Join(h.TempDir(), name)}
		h.nodes[name] = m
	}
	var seeds []string
	for _, other := range h.nodes {
		if other.n != nil {
			seeds = append(seeds, other.n.Addr().String())
		}
	}
	cfg := node.Config{
		Name: name, Cluster: h.cluster, Seeds: seeds, Profile: membership.Local,
		Table: router.Params{Partitions: 64}, Logger: zerolog.Nop(),
	}
	if h.node != nil {
		h.node(&cfg)
	}
	n, err := node.New(cfg)
	if err != nil {
		h.Fatal(err)
	}
	if m.box, err = Open(m.dir, h.cfg); err != nil {
		h.Fatal(err)
	}
	Handle(m.box, n, addMethod, m.add)
	Handle(m.box, n, getMethod, m.get)
	m.n = n
	if h.serve != nil {
		h.serve(m)
	}
	if err := m.box.Start(n); err != nil {
		h.Fatal(err)
	}
	if err := n.Start(h.Context()); err != nil {
		h.Fatal(err)
	}
	h.Cleanup(m.crash)
	return m
}

// crash ends a machine abruptly. Its files stay as they are.
func (m *machine) crash() {
	if m.n == nil {
		return
	}
	m.n.Close()
	_ = m.box.Close()
	m.n = nil
}

// leave ends a machine gracefully.
func (m *machine) leave() {
	m.h.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := m.n.Stop(ctx); err != nil {
		m.h.Error(err)
	}
	if err := m.box.Close(); err != nil {
		m.h.Error(err)
	}
	m.n = nil
}

func (m *machine) add(ctx context.Context, tx *Tx, req *add) (*sum, error) {
	m.mu.Lock()
	m.ran = append(m.ran, fmt.Sprintf("%s %d", tx.ID(), req.N))
	m.mu.Unlock()
	b := tx.Bucket("sums")
	s := read(b)
	s.Sum += req.N
	s.Calls++
	v := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, s.Sum), s.Calls)
	if err := b.Put([]byte("all"), v); err != nil {
		return nil, err
	}
	if req.Then != "" {
		if _, err := addMethod.Enqueue(ctx, tx, &add{N: req.N}, rpc.Key(req.Then)); err != nil {
			return nil, err
		}
	}
	for _, c := range dispatch.Codes() {
		if c.String() == req.Fail {
			return nil, rpc.Errorf(c, "as asked")
		}
	}
	return &s, nil
}

func (m *machine) get(_ context.Context, tx *Tx, _ *string) (*sum, error) {
	s := read(tx.Bucket("sums"))
	return &s, nil
}

func read(b *Bucket) (s sum) {
	if v := b.Get([]byte("all")); v != nil {
		s.Sum, s.Calls = binary.LittleEndian.Uint64(v), binary.LittleEndian.Uint64(v[8:])
	}
	return s
}

// within returns a context that ends when the test's patience does.
func (h *harness) within() context.Context {
	ctx, cancel := context.WithTimeout(h.Context(), patience)
	h.Cleanup(cancel)
	return ctx
}

// enqueue enqueues a call and returns its ID.
func (m *machine) enqueue(key string, req *add, opts ...rpc.CallOption) string {
	m.h.Helper()
	id, err := addMethod.Enqueue(m.h.within(), m.box, req, append(opts, rpc.Key(key))...)
	if err != nil {
		m.h.Fatal(err)
	}
	return id
}

// await waits for the end of a call.
func (m *machine) await(id string) (*sum, error) {
	return addMethod.Await(m.h.within(), m.box, id)
}

// sumOf asks the owner of a key for the sum of the key's partition, once some node holds the
// partition.
func (h *harness) sumOf(by *machine, key string) sum {
	h.Helper()
	var s *sum
	h.until("the sum of "+key, func() (err error) {
		s, err = getMethod.Call(h.within(), by.n, &key, rpc.Key(key), rpc.Timeout(time.Second))
		return err
	})
	return *s
}

// idle returns nil if the box of m waited for no partition in its last round.
func (m *machine) idle() error {
	if s := m.box.Status(); s.Waiting != 0 || s.Silent != nil {
		return fmt.Errorf("%+v", s)
	}
	return nil
}

// until repeats do until it succeeds.
func (h *harness) until(what string, do func() error) {
	h.Helper()
	var err error
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); time.Now().Before(end); <-tick.C {
		if err = do(); err == nil {
			return
		}
	}
	h.Fatalf("%s: %v", what, err)
}
