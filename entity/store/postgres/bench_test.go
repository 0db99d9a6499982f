//go:build process

package postgres

import (
	"crypto/rand"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/call/callid"
)

// reportServerCPU reports the CPU time that a backend uses until the returned function is called.
// Unlike ns/op, it excludes fsync and other processes. It needs Linux.
func reportServerCPU(b *testing.B, pid string) func() {
	read := func() float64 {
		stat, _ := os.ReadFile("/proc/" + pid + "/schedstat")
		field, _, _ := strings.Cut(string(stat), " ")
		ns, _ := strconv.ParseFloat(field, 64)
		return ns
	}
	start := read()
	return func() { b.ReportMetric((read()-start)/1000/float64(b.N), "server-µs/op") }
}

// BenchmarkCommit commits batches of 100-byte states over 10,000 keys. BareUpdate is the baseline.
func BenchmarkCommit(b *testing.B) {
	const keys = 10_000
	db := pgtest.Start(b)
	s := openWithoutPruner(b, db.URL()+"&pool_max_conns=1", "")
	pid := db.Query("SELECT pid FROM pg_stat_activity WHERE application_name = 'meshnode'")
	state, versions, next := make([]byte, 100), make([]store.Version, keys), 0
	batch := func(b *testing.B, size int, op store.Op, results int) {
		txns := make([]store.Txn, size)
		for i := range txns {
			k := (next + i) * 7919 % keys
			c := store.Change{Entity: entity(strconv.Itoa(k)), Version: versions[k], Op: op}
			if op == store.Put {
				c.State = state
			}
			for range results {
				id := callid.New(time.Now())
				c.Results = append(c.Results, store.Result{Call: id.Stored(), Value: state[:16], Expires: id.Expires})
			}
			txns[i] = store.Txn{Changes: []store.Change{c}, NoWait: true}
		}
		outcomes, err := s.Commit(b.Context(), txns)
		if err != nil {
			b.Fatal(err)
		}
		for i, o := range outcomes {
			if o.Err != nil {
				b.Fatal(o.Err)
			}
			versions[(next+i)*7919%keys] = o.Version
		}
		next += size
	}
	for range keys / 250 {
		batch(b, 250, store.Put, 0)
	}
	run := func(name string, op func(*testing.B)) {
		b.Run(name, func(b *testing.B) {
			defer reportServerCPU(b, pid)()
			for b.Loop() {
				op(b)
			}
		})
	}
	for _, size := range []int{1, 30, 250} {
		run(fmt.Sprint("Puts=", size), func(b *testing.B) { batch(b, size, store.Put, 1) })
		run(fmt.Sprint("Checks=", size), func(b *testing.B) { batch(b, size, store.Check, 0) })
	}
	run("PutsAndPruning=40", func(b *testing.B) { // needs -benchtime=60s, since a result lasts for 20 s
		if batch(b, 40, store.Put, 1); next%keys < 40 {
			if err := s.prune(); err != nil {
				b.Fatal(err)
			}
		}
	})
	large := put("large", 0, strings.Repeat(rand.Text(), 400_000))
	_, _ = rand.Read(large.Changes[0].State[:5<<20])
	run("State=10MB", func(b *testing.B) { large.Changes[0].Version = commit(b, s, large) })
	run("Results=250", func(b *testing.B) { batch(b, 1, store.Put, 250) })
	run("SendClaimComplete=100", func(b *testing.B) { deliver(b, s, 100) })
	db.Query("CREATE TABLE bare AS SELECT generate_series(1, 10000) id, ''::bytea state; ALTER TABLE bare ADD PRIMARY KEY (id)")
	run("BareUpdate", func(b *testing.B) {
		next++
		if _, err := s.pool.Exec(b.Context(), "UPDATE bare SET state = $1 WHERE id = $2", state, next%keys+1); err != nil {
			b.Fatal(err)
		}
	})
	session(b, db)(holdSnapshot)
	move := moveTimer(b, s)
	run("TimerUnderOldSnapshot", func(*testing.B) { next++; move(next) })
}

// deliver sends, claims and deletes n ordered messages with different targets.
func deliver(t testing.TB, s *Store, n int) {
	txns := make([]store.Txn, n)
	for i := range txns {
		txns[i] = send(callid.New(time.Now()).Token, nil)
		txns[i].Send[0].Ordered = true
	}
	commit(t, s, txns...)
	claims, err := s.Claim(t.Context(), store.ClaimRequest{Limit: n, DefaultKindLimit: n, Lease: time.Minute})
	if err != nil || len(claims.Messages) != n {
		t.Fatalf("claimed %d of %d messages: %v", len(claims.Messages), n, err)
	}
	for i, m := range claims.Messages {
		txns[i] = store.Txn{Updates: []store.Update{{Target: m.Target, ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Done}}}
	}
	commit(t, s, txns...)
}
