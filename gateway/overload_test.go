package gateway

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// serveStuck adds the service "stuck", whose calls wait until their deadline like those in a long queue.
func (l *harness) serveStuck() {
	for _, n := range l.nodes {
		rpc.NewMethod[item, item]("stuck.Wait", rpc.Unlimited()).Handle(n, func(ctx context.Context, _ *item) (*item, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
	}
	time.Sleep(time.Second)
}

func TestOverloadedServiceLeavesRoomForOtherRequests(t *testing.T) {
	const calls = 150
	padded := strings.Repeat(" ", 10<<10) + "{}"
	for name, c := range map[string]struct {
		cfg  Config
		body string
	}{
		"connections":             {Config{Limits: Limits{MaxConns: 100}}, "{}"},
		"a token's connections":   {Config{Limits: Limits{MaxConns: 100}, Access: Access{Tokens: testTokens()}}, "{}"},
		"memory":                  {Config{Limits: Limits{MaxBodies: 1 << 20}}, padded},
		"a token's share of that": {Config{Limits: Limits{MaxBodies: 1 << 20}, Access: Access{Tokens: testTokens()}}, padded},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t, 1, c.cfg)
				l.serveStuck()
				var token []string
				if c.cfg.Access.Tokens != nil {
					token = bearerOf(rpc.RoleAdmin)
				}
				var refused atomic.Int64
				var flood sync.WaitGroup
				for key := range calls {
					flood.Go(func() {
						a := l.send("POST", fmt.Sprint(l.urls[0], "/v1/call/stuck.Wait?key=", key), c.body, token...)
						if a.StatusCode == http.StatusTooManyRequests && strings.Contains(a.body, `\"stuck\"`) {
							refused.Add(1)
						}
					})
					time.Sleep(10 * time.Millisecond)
				}
				if a := l.send("POST", l.urls[0]+"/v1/call/cart.Add?key=k", c.body, token...); a.StatusCode != http.StatusOK {
					t.Errorf("a call to another service: %s", a.body)
				}
				for _, path := range []string{"/livez", "/readyz"} {
					if a := l.send("GET", l.urls[0]+path, ""); a.StatusCode != http.StatusOK {
						t.Errorf("%s: %s", path, a.body)
					}
				}
				counted := fmt.Sprintf("\nmeshnode_http_service_limited_total %d\n", refused.Load())
				if a := l.send("GET", l.urls[0]+"/metrics", "", token...); !strings.Contains(a.body, counted) {
					t.Errorf("the metrics, with the status %d, lack %q", a.StatusCode, counted)
				}
				if admitted := calls - refused.Load(); admitted < 50 || admitted > 80 {
					t.Errorf("%d calls were admitted; the resource has room for 100", admitted)
				}

				flood.Wait()
				if a := l.send("POST", l.urls[0]+"/v1/call/stuck.Wait?key=k", c.body, token...); a.StatusCode != http.StatusGatewayTimeout {
					t.Errorf("a call after the others have ended: %s", a.body)
				}
			})
		})
	}
}

func TestOverloadedServiceLeavesRoomOnItsSocket(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var lines []string
		for id := range maxOperations {
			lines = append(lines, callText(id+1, "cart.Hang", "{}"))
		}
		c := newSocketHarness(t, Limits{}).greet("secret").send(lines...)
		var refusals strings.Builder // in any order
		for range maxOperations / 4 {
			refusals.WriteString(c.next() + "\n")
		}
		for id := maxOperations/4*3 + 1; id <= maxOperations; id++ {
			if want := fmt.Sprintf(`"id":%d,.*"status":429.*cart.*"retry_after_ms":1000`, id); !regexp.MustCompile(want).MatchString(refusals.String()) {
				t.Fatalf("no answer matches %s", want)
			}
		}
		c.send(callText(maxOperations+1, "room.Say", 0)).want(`"reply":1`)
	})
}

// The client retries a rejection, so the gateway's node must not.
func TestGatewayDoesNotRetryRejections(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 1, Config{})
		l.Start("full", func(cfg *node.Config) { cfg.Limits.Transport.MaxServed = 1 })
		l.Agree()
		url := l.urls[0] + "/v1/call/cart.Hang?peer=full"
		var admitted sync.WaitGroup
		defer admitted.Wait()
		admitted.Go(func() { l.send("POST", url, "{}") })
		testkit.Await(t, testTimeout, "the admitted call", l.hangStarted)

		a := l.send("POST", url, "{}")
		if a.StatusCode != http.StatusTooManyRequests || a.Header.Get("Mesh-Outcome") != problem.OutcomeNotExecuted {
			t.Errorf("got %s", a.body)
		}
		if !strings.Contains(l.send("GET", l.urls[0]+"/metrics", "").body, "\nmeshnode_retries_total 0\n") {
			t.Error("the node has retried the call")
		}
	})
}

func TestFullMailboxRejectsAtOnceAsNotExecuted(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 1, Config{})
		kind := entity.New[int]("narrow", entity.InMemory(), entity.Mailbox(1))
		entity.NewMethod[item, item](kind, "Wait").Handle(entity.NewHost(l.nodes[0]), func(_ *entity.Context, _ *int, r *item) (*item, error) {
			time.Sleep(2 * time.Second)
			return r, nil
		})
		time.Sleep(time.Second)
		url := l.urls[0] + "/v1/call/narrow.Wait?key=k"
		var admitted sync.WaitGroup
		defer admitted.Wait()
		for range 2 { // one runs, and one fills the mailbox
			admitted.Go(func() { l.send("POST", url, "{}") })
			time.Sleep(100 * time.Millisecond)
		}

		start := time.Now()
		a := l.send("POST", url, "{}")
		p := decoded[problem.Problem](t, a)
		if p.Status != http.StatusTooManyRequests || p.Outcome != problem.OutcomeNotExecuted || p.RetryAfterMS == 0 {
			t.Fatalf("got %s", a.body)
		}
		if took := time.Since(start); took.Milliseconds() >= p.RetryAfterMS {
			t.Errorf("a rejection with a delay of %d ms took %v", p.RetryAfterMS, took)
		}
	})
}
