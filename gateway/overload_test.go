package gateway_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// serveStuck adds the service "stuck", whose calls wait until their deadline like those in a long queue.
func serveStuck(l *testgateway.Harness) {
	for _, n := range l.Members {
		rpc.NewMethod[testgateway.Item, testgateway.Item]("stuck.Wait", rpc.Unlimited()).Handle(n, func(ctx context.Context, _ *testgateway.Item) (*testgateway.Item, error) {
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
		cfg  gateway.Config
		body string
	}{
		"connections":             {gateway.Config{Limits: gateway.Limits{MaxConns: 100}}, "{}"},
		"a token's connections":   {gateway.Config{Limits: gateway.Limits{MaxConns: 100}, Access: gateway.Access{Tokens: testgateway.Tokens()}}, "{}"},
		"memory":                  {gateway.Config{Limits: gateway.Limits{MaxBodies: 1 << 20}}, padded},
		"a token's share of that": {gateway.Config{Limits: gateway.Limits{MaxBodies: 1 << 20}, Access: gateway.Access{Tokens: testgateway.Tokens()}}, padded},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := testgateway.New(t, 1, c.cfg)
				serveStuck(l)
				var token []string
				if c.cfg.Access.Tokens != nil {
					token = testgateway.BearerOf(rpc.RoleAdmin)
				}
				var refused atomic.Int64
				var flood sync.WaitGroup
				for key := range calls {
					flood.Go(func() {
						a := l.Send("POST", fmt.Sprint(l.URLs[0], "/v1/call/stuck.Wait?key=", key), c.body, token...)
						if a.StatusCode == http.StatusTooManyRequests && strings.Contains(a.Text, `\"stuck\"`) {
							refused.Add(1)
						}
					})
					time.Sleep(10 * time.Millisecond)
				}
				if a := l.Send("POST", l.URLs[0]+"/v1/call/cart.Add?key=k", c.body, token...); a.StatusCode != http.StatusOK {
					t.Errorf("a call to another service: %s", a.Text)
				}
				for _, path := range []string{"/livez", "/readyz"} {
					if a := l.Send("GET", l.URLs[0]+path, ""); a.StatusCode != http.StatusOK {
						t.Errorf("%s: %s", path, a.Text)
					}
				}
				counted := fmt.Sprintf("\nmeshnode_http_service_limited_total %d\n", refused.Load())
				if a := l.Send("GET", l.URLs[0]+"/metrics", "", token...); !strings.Contains(a.Text, counted) {
					t.Errorf("the metrics, with the status %d, lack %q", a.StatusCode, counted)
				}
				if admitted := calls - refused.Load(); admitted < 50 || admitted > 80 {
					t.Errorf("%d calls were admitted; the resource has room for 100", admitted)
				}

				flood.Wait()
				if a := l.Send("POST", l.URLs[0]+"/v1/call/stuck.Wait?key=k", c.body, token...); a.StatusCode != http.StatusGatewayTimeout {
					t.Errorf("a call after the others have ended: %s", a.Text)
				}
			})
		})
	}
}

// The client retries a rejection, so the gateway's node must not.
func TestGatewayDoesNotRetryRejections(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		l.Start("full", func(cfg *node.Config) { cfg.Limits.Transport.MaxServed = 1 })
		l.Agree()
		url := l.URLs[0] + "/v1/call/cart.Hang?peer=full"
		var admitted sync.WaitGroup
		defer admitted.Wait()
		admitted.Go(func() { l.Send("POST", url, "{}") })
		testkit.Await(t, testgateway.Timeout, "the admitted call", l.HangStarted)

		a := l.Send("POST", url, "{}")
		if a.StatusCode != http.StatusTooManyRequests || a.Header.Get("Mesh-Outcome") != problem.OutcomeNotExecuted {
			t.Errorf("got %s", a.Text)
		}
		if !strings.Contains(l.Send("GET", l.URLs[0]+"/metrics", "").Text, "\nmeshnode_retries_total 0\n") {
			t.Error("the node has retried the call")
		}
	})
}
