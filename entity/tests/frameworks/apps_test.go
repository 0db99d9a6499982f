//go:build process && linux

package frameworks

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// post returns the status and the body, such as "200 1".
func post(url, body string, header ...string) string {
	return fixture.ResponseText(fixture.PostJSON(url, body, header...))
}

func startApp(t *testing.T, command []string, env ...string) *fixture.Node {
	cfg := fixture.Config{HTTP: true, Store: fixture.Builtin, App: command, Env: env, Flags: []string{"--store-replicas", "1"}}
	n := fixture.StartCluster(t, 1, cfg).Node(0)
	n.Await("health --ready", 0)
	return n
}

// shop is orm_app.js or orm_app.py.
type shop struct {
	db        *pgtest.Server
	node, web string // URLs
}

func TestAppsBesideLibraries(t *testing.T) {
	dir := project(t)
	apps := map[string][]string{"typescript": {"node", dir + "/orm_app.js"}}
	for _, bin := range pythons() {
		apps[filepath.Base(filepath.Dir(bin))] = []string{bin + "/python", dir + "/orm_app.py"}
	}
	for name, command := range apps {
		t.Run(name, func(t *testing.T) {
			addr := fixture.FreeAddr(t)
			s := shop{db: pgtest.Start(t), web: "http://" + addr}
			_, err := s.db.Connect().Exec(t.Context(), "create table note (id text primary key, tenant text, trace text)")
			fixture.Must(t, err)
			s.node = startApp(t, command, "WEB_PORT="+fixture.PortOf(addr), "DATABASE_URL="+s.db.URL(), "PGPASSWORD="+pgtest.Password).URL
			testkit.Eventually(t, testkit.Timeout, "the web server", func() bool { return post(s.web+"/ping", "") == "200 1" })
			t.Run("rows and spans", s.testRowsAndSpans)
			t.Run("logins", s.testLogins)
			t.Run("a step that computes", func(t *testing.T) {
				post(s.node+"/v1/call/compute.Start?key=r", "")
				defer post(s.node+"/v1/call/compute.Cancel?key=r", "{}")
				s.compareLatency(t)
			})
		})
	}
}

// testRowsAndSpans lets each of 100 tenants place four orders. The database restarts in the middle, which may fail some tries.
func (s shop) testRowsAndSpans(t *testing.T) {
	var traces sync.Map // by the keys of the orders that have succeeded
	var tenants, halfway sync.WaitGroup
	deadline := time.Now().Add(2 * testkit.Timeout)
	for tenant := range 100 {
		halfway.Add(1)
		tenants.Go(func() {
			reportHalfway := sync.OnceFunc(halfway.Done)
			defer reportHalfway()
			for try, placed := 0, 0; placed < 4; try++ {
				key := fmt.Sprintf("t%d-%d", tenant, try)
				reply := post(s.web+"/order/"+key, "")
				if trace, ok := strings.CutPrefix(reply, "200 "); ok {
					traces.Store(key, trace)
					placed++
					reportHalfway()
				} else if time.Now().After(deadline) {
					t.Errorf("%s: %.200s", key, reply)
					return
				}
			}
		})
	}
	halfway.Wait()
	s.db.Restart()
	tenants.Wait()

	rows := s.db.Query("select string_agg(concat_ws(' ', id, tenant, trace), ',') from note")
	for key, trace := range traces.Range {
		for _, source := range []string{"handler", "step"} {
			if want := fmt.Sprintf("%s/%s %[1]s %[3]s", key, source, trace); !strings.Contains(rows, want) {
				t.Fatalf("there is no row %q in %.300s", want, rows)
			}
		}
	}
	if wrong := s.db.Query("select count(*) from note where id like '%/declined' or tenant <> split_part(id, '/', 1)"); wrong != "0" {
		t.Errorf("%s rows were not rolled back, or have another call's tenant", wrong)
	}
}

func (s shop) testLogins(t *testing.T) {
	ctx, user, stop := fixture.Background(t)
	defer stop()
	user.Go(func() {
		for ctx.Err() == nil {
			post(s.web+"/login", "")
		}
	})
	s.compareLatency(t)
}

// compareLatency sends 50 requests a second to the web server, to a trivial handler, and to one that waits. None may fail.
func (s shop) compareLatency(t *testing.T) {
	for _, url := range []string{s.web + "/ping", s.node + "/v1/call/order.Ping", s.node + "/v1/call/order.Wait"} {
		took := make([]time.Duration, 600)
		var requests sync.WaitGroup
		for i := 0; i < len(took) && !t.Failed(); i++ {
			requests.Go(func() {
				began := time.Now()
				if reply := post(fmt.Sprint(url, "?key=", i), ""); !strings.HasPrefix(reply, "20") {
					t.Errorf("%s: %.200s", url, reply)
				}
				took[i] = time.Since(began).Round(time.Millisecond)
			})
			time.Sleep(20 * time.Millisecond)
		}
		requests.Wait()
		slices.Sort(took)
		t.Logf("%s: median %v, slowest %v", filepath.Base(url), took[len(took)/2], took[len(took)-1])
	}
}

func TestBatchThatExhaustsTheHeapCompletes(t *testing.T) {
	dir := project(t)
	for _, c := range []struct {
		name, kind, hold string
		hasPoison        bool
	}{
		{"steps", "batch", "20000", false},
		{"messages", "mail", "5000", false},
		{"steps beside one that always crashes", "batch", "1000", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := startApp(t, []string{"node", "--max-old-space-size=256", dir + "/memory_app.js"})
			await := func(method, key, body, want string) {
				testkit.Eventually(t, 3*testkit.Timeout, method+" of "+key, func() bool {
					return strings.HasPrefix(post(n.URL+"/v1/call/"+c.kind+"."+method+"?key="+key, body), want)
				})
			}
			began := time.Now()
			for i, key := range fixture.Keys(100) {
				if await("Start", key, c.hold, "20"); c.hasPoison && i == 30 {
					await("Start", "poison", "0", "20")
				}
			}
			for _, key := range fixture.Keys(100) {
				await("Result", key, "", "200 500000")
			}
			crashes := strings.Count(n.Log.String(), "the app exited")
			t.Logf("done after %v and %d crashes", time.Since(began).Round(time.Second), crashes)
			if !c.hasPoison && crashes > 3 || !strings.Contains(n.Log.String(), "'s concurrency") {
				t.Error("want at most 3 crashes, and a warning that names the concurrency")
			}
		})
	}
}
