package gatewaytest

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestAccessMatrixOfUsersOverHTTP(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		allowed := map[string]string{"alice": "Edit WatchEvents", "alice%2F": "Edit WatchEvents ListStates FindStates", "alice2": "", "bob%2F": ""}
		for range c.Members {
			slices.Reverse(c.Members) // each key is served once locally and once remotely
			private, public := c.ServeUsers(gateway.Config{}, "doc.Edit", "doc.Tail", "doc.WatchEvents", "doc.ListStates", "doc.FindStates")
			for _, url := range []string{private, public} {
				for key, methods := range allowed {
					for endpoint, call := range (&policyCaller{cluster: c, name: testgateway.JWTOf("alice"), url: url}).endpoints(t.Context(), key) {
						if !strings.Contains(endpoint, "HTTP") || endpoint == "Tail HTTP" && url == public {
							continue
						}
						before, err := c.runs.Load(), call()
						time.Sleep(200 * time.Millisecond) // for the delivery of a message
						denied := errors.Is(err, rpc.PermissionDenied) && c.runs.Load() == before
						if want := strings.Contains(methods, strings.Fields(endpoint)[0]); want && err != nil || !want && !denied {
							t.Errorf("%s with %s: %v; want allowed: %v", endpoint, key, err, want)
						}
					}
				}
			}
		}
	})
}

func TestLimitsApplyToEachUser(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		limits := gateway.Limits{MaxStreams: 6, UserStreams: 2, UserRate: 3, UserBody: 4000, UserBytes: 2000}
		private, public := c.ServeUsers(gateway.Config{Limits: limits}, "doc.Peek", "doc.WatchEvents")
		peek := func(user string, size int) int {
			return c.Send("POST", public+"/v1/call/doc.Peek?key="+user, strings.Repeat(" ", size)+"1", testgateway.SignedIn(user)...).StatusCode
		}
		for _, want := range []int{6, 3, 3, 3} {
			n := 0
			for n < 10 && peek("alice", 0) == http.StatusOK {
				n++
			}
			if n != want || peek("bob", 0) != http.StatusOK {
				t.Errorf("%d calls, want %d, and one of another user", n, want)
			}
			time.Sleep(time.Second)
		}
		if got := fmt.Sprint(peek("bob", 1000), peek("bob", 3000), peek("bob", 5000)); got != "200 429 413" {
			t.Error(got)
		}
		c.URLs[0] = public
		var open []int
		for _, user := range strings.Fields("a b c d e") {
			open = append(open, c.OpenAll(t, "/v1/entities/doc/"+user+"/events", testgateway.SignedIn(user)...))
		}
		c.URLs[0] = private
		if got := fmt.Sprint(open, c.OpenAll(t, "/v1/events")); got != "[2 2 1 1 0] 6" {
			t.Errorf("the streams of users, and then of the other listener: %s", got)
		}
		for _, line := range []string{"meshnode_http_streams 12", "meshnode_http_user_limited_total 8", `{status="413"} 1`} {
			if !strings.Contains(c.Send("GET", private+"/metrics", "").Text, line) {
				t.Errorf("/metrics lacks %s", line)
			}
		}
	})
}

func TestUsersSubscriptionEndsWithItsTokenOrRule(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		_, public := c.ServeUsers(gateway.Config{}, "doc.WatchEvents")
		events, expiry := public+"/v1/entities/doc/alice/events", time.Now().Unix()+3
		c.Client.Timeout = time.Minute
		c.WantStatus(200, "GET", events, "Authorization", "Bearer "+testgateway.DevToken(map[string]any{"sub": "alice", "exp": expiry}))
		if late := time.Now().Unix() - expiry; late != 0 {
			t.Errorf("it has ended %d s after the expiry", late)
		}
		for _, n := range c.Members {
			time.AfterFunc(time.Second, func() { extension.Of(n).Policy.Set(new(policy.Policy)) })
		}
		if a := c.WantStatus(200, "GET", events, testgateway.SignedIn("alice")...); !strings.Contains(a.Text, "PermissionDenied") {
			t.Error(a.Text)
		}
	})
}

func TestRefusedMessagesOfUsersAreCounted(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		_, public := c.ServeUsers(gateway.Config{}, "doc.Edit")
		a := c.Send("POST", public+"/v1/call/doc.Edit?key=alice&durable&delay=800h", "1", testgateway.SignedIn("alice")...)
		if !slices.ContainsFunc(c.Members, func(n *node.Node) bool {
			return strings.Contains(c.Send("GET", c.Serve(gateway.New(n, gateway.Config{}))+"/metrics", "").Text, "\nmeshnode_queue_user_limited_total 1")
		}) {
			t.Errorf("no metric counts %s", a.Text)
		}
	})
}
