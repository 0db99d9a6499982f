//go:build process

package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const (
	testTimeout  = testkit.Timeout        // limits what must happen
	shortTimeout = 200 * time.Millisecond // limits calls that must hang
)

func within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// open returns a store, which it creates if necessary.
func open(t testing.TB, url, schema string) *Store {
	t.Helper()
	s := attach(t, url, schema)
	if err := s.Init(within(t, testTimeout)); err != nil {
		t.Fatal(err)
	}
	return s
}

// attach returns a store that has not connected yet.
func attach(t testing.TB, url, schema string) *Store {
	t.Helper()
	s, err := Open(t.Context(), Config{URL: url, Password: pgtest.Password, Schema: schema})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func entity(key string) store.EntityID { return store.EntityID{Kind: "kind", Key: key} }

// put writes state, and records a result for each of the calls.
func put(key string, version store.Version, state string, calls ...string) store.Txn {
	c := store.Change{Entity: entity(key), Version: version, Op: store.Put, State: []byte(state)}
	for _, call := range calls {
		c.Results = append(c.Results, store.Result{Call: call, Expires: time.Now().Add(time.Hour)})
	}
	return store.Txn{Changes: []store.Change{c}}
}

func check(key string, version store.Version) store.Txn {
	return store.Txn{Changes: []store.Change{{Entity: entity(key), Version: version}}}
}

func send(id string, body []byte) store.Txn {
	return store.Txn{Send: []store.Message{{ID: id, Target: entity(id), Method: "M", Body: body}}}
}

// commit requires that all txns are applied, and returns the version of the first.
func commit(t testing.TB, s *Store, txns ...store.Txn) store.Version {
	t.Helper()
	outcomes, err := s.Commit(within(t, testTimeout), txns)
	if err != nil {
		t.Fatal(err)
	}
	for i, o := range outcomes {
		if o.Err != nil {
			t.Fatalf("transaction %d: %v", i, o.Err)
		}
	}
	return outcomes[0].Version
}

func wantConflict(t *testing.T, s *Store, txn store.Txn) {
	t.Helper()
	outcomes, err := s.Commit(within(t, testTimeout), []store.Txn{txn})
	if err != nil || !errors.Is(outcomes[0].Err, store.ErrConflict) {
		t.Fatalf("got %+v, %v; want a conflict", outcomes, err)
	}
}

func wantState(t *testing.T, s *Store, key, want string) store.Version {
	t.Helper()
	values, err := s.Load(within(t, testTimeout), []store.Read{{Entity: entity(key)}})
	if err != nil || string(values[0].Record.State) != want {
		t.Fatalf("Load of %s: got %+v, %v; want %q", key, values, err, want)
	}
	return values[0].Record.Version
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v; want %v", err, want)
	}
}

// wantAllFail requires that each method of s fails with want.
func wantAllFail(t *testing.T, s *Store, timeout time.Duration, want error) {
	t.Helper()
	errs := map[string]error{"Ping": s.Ping(within(t, timeout))}
	_, errs["Info"] = s.Info(within(t, timeout))
	_, errs["Load"] = s.Load(within(t, timeout), []store.Read{{Entity: entity("a")}})
	_, errs["Commit"] = s.Commit(within(t, timeout), []store.Txn{check("a", 0)})
	_, errs["Claim"] = s.Claim(within(t, timeout), store.ClaimRequest{Limit: 1, DefaultKindLimit: 1, Lease: time.Second})
	_, errs["Scan"] = s.Scan(within(t, timeout), store.ScanQuery{Kind: "kind", Limit: 1})
	_, errs["Find"] = s.Find(within(t, timeout), store.FindQuery{Kind: "kind", Index: "i", Limit: 1})
	_, errs["Messages"] = s.Messages(within(t, timeout), store.MessageQuery{Limit: 1})
	_, errs["Backlog"] = s.Backlog(within(t, timeout))
	errs["Export"] = s.Export(within(t, timeout), store.ExportQuery{}, func(store.Item) error { return nil })
	for method, err := range errs {
		if !errors.Is(err, want) || strings.Contains(err.Error(), pgtest.Password) {
			t.Errorf("%s: got %v; want %v, without the password", method, err, want)
		}
	}
}

func awaitHealthy(t *testing.T, s *Store) {
	t.Helper()
	testkit.Eventually(t, testTimeout, "a successful Ping", func() bool { return s.Ping(within(t, time.Second)) == nil })
}

// commitAsync starts a commit. The channel receives its error, or else that of its outcome.
func commitAsync(ctx context.Context, s *Store, txn store.Txn) <-chan error {
	done := make(chan error, 1)
	go func() {
		outcomes, err := s.Commit(ctx, []store.Txn{txn})
		if err == nil {
			err = outcomes[0].Err
		}
		done <- err
	}()
	return done
}

// session opens a connection for the rest of the test, and returns a function that runs SQL on it.
func session(t testing.TB, db *pgtest.Server) func(sql string) {
	conn := db.Connect()
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return func(sql string) {
		t.Helper()
		if _, err := conn.Exec(within(t, testTimeout), sql); err != nil {
			t.Fatal(err)
		}
	}
}

// proxy forwards connections to a server. Set its fields only while no call is in progress.
type proxy struct {
	url      string
	requests atomic.Int64 // reads from clients
	// withhold is the number of bytes that the proxy removes from the end of the next request that
	// ends with a Sync message. It then forwards nothing more of that connection's requests.
	withhold atomic.Int64
	// sendOnly makes the proxy stop reading a connection's replies when the next one arrives.
	sendOnly atomic.Bool
	cut      context.CancelFunc // closes the listener and all connections
}

func startProxy(t *testing.T, db *pgtest.Server) *proxy {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := fmt.Sprintf("127.0.0.1:%d", db.Port)
	ctx, cancel := context.WithCancel(context.Background())
	p := &proxy{url: strings.Replace(db.URL(), addr, l.Addr().String(), 1), cut: cancel}
	var wg sync.WaitGroup
	t.Cleanup(func() { cancel(); wg.Wait() })
	context.AfterFunc(ctx, func() { _ = l.Close() })
	wg.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(ctx, func() { _ = client.Close() })
			if server, err := net.Dial("tcp", addr); err == nil {
				context.AfterFunc(ctx, func() { _ = server.Close() })
				wg.Go(func() { p.forwardRequests(server, client) })
				wg.Go(func() { p.forwardReplies(client, server) })
			}
		}
	})
	return p
}

func (p *proxy) forwardRequests(server net.Conn, client io.Reader) {
	for buf := make([]byte, 1<<20); ; {
		n, err := client.Read(buf)
		if err != nil {
			_ = server.Close()
			return
		}
		if !strings.Contains(string(buf[:n]), "-- ping") { // the pool tests connections that were idle
			p.requests.Add(1)
		}
		if strings.HasSuffix(string(buf[:n]), "S\x00\x00\x00\x04") {
			if withheld := int(p.withhold.Swap(0)); withheld > 0 {
				_, _ = server.Write(buf[:n-withheld])
				return
			}
		}
		_, _ = server.Write(buf[:n])
	}
}

func (p *proxy) forwardReplies(client net.Conn, server io.Reader) {
	for buf := make([]byte, 4096); ; {
		n, err := server.Read(buf)
		if err != nil {
			_ = client.Close()
			return
		}
		if p.sendOnly.Load() {
			return
		}
		_, _ = client.Write(buf[:n])
	}
}

// openWithoutPruner returns a connected store that makes no calls of its own.
func openWithoutPruner(t testing.TB, url, schema string) *Store {
	t.Helper()
	s, err := newStore(t.Context(), Config{URL: url, Password: pgtest.Password, Schema: schema})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	if err := cmp.Or(s.Init(within(t, testTimeout)), s.Ping(within(t, testTimeout))); err != nil {
		t.Fatal(err)
	}
	// Its clock needs no confirmation either, however slowly the test runs.
	_, err = s.pool.Exec(t.Context(), "CREATE OR REPLACE FUNCTION "+s.schema+".clock() RETURNS bigint LANGUAGE sql AS 'SELECT "+s.schema+".server_time()'", pgx.QueryExecModeSimpleProtocol)
	if err != nil {
		t.Fatal(err)
	}
	s.clock.latest.Load().Received = time.Now().Add(time.Hour)
	return s
}
