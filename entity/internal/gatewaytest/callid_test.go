package gatewaytest

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/rpc"
)

func TestCallIDMustOutlastTheMethodTimeout(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		var runs atomic.Int32
		think := entity.NewMethod[struct{}, int](entity.New[int]("agent"), "Think", rpc.MethodTimeout(2*time.Minute))
		think.Handle(entity.NewHost(l.Members[1], entity.WithStore(store.NewMemory())), func(_ *entity.Context, n *int, _ *struct{}) (*int, error) {
			runs.Add(1)
			*n++
			return n, nil
		})
		time.Sleep(2 * time.Second) // gossip announces the kind
		for _, url := range l.URLs {
			for _, c := range []struct {
				lifetime time.Duration
				query    string
				status   int
				runs     int32
			}{
				{75 * time.Second, "", http.StatusPreconditionRequired, 0},
				{75 * time.Second, "&timeout=10s", http.StatusOK, 1},
				{time.Hour, "", http.StatusOK, 1},
				{-time.Hour, "", http.StatusOK, 1}, // a slow clock
			} {
				id := fmt.Sprint(time.Now().Add(c.lifetime).Unix(), ":", rand.Text())
				got := l.Send(http.MethodPost, url+"/v1/call/agent.Think?key=k"+c.query, "{}", "Mesh-Call-Id", id)
				if ran := runs.Swap(0); got.StatusCode != c.status || ran != c.runs {
					t.Errorf("%+v: %d %s after %d runs", c, got.StatusCode, got.Text, ran)
				}
			}
		}
	})
}

func TestCallFromHandlerOnlyQueries(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		kind, host := entity.New[int]("agent"), entity.NewHost(l.Members[1], entity.WithStore(store.NewMemory()))
		read := func(_ *entity.Context, n *int, _ *struct{}) (*int, error) { return n, nil }
		entity.NewMethod[struct{}, int](kind, "Think").Handle(host, read)
		entity.NewQuery[struct{}, int](kind, "Peek").Handle(host, read)
		time.Sleep(2 * time.Second) // gossip announces the kind
		for _, url := range l.URLs {
			for _, c := range []struct {
				call, header, accept string
				status               int
				body                 string
			}{
				{"agent.Think?key=k", "true", "*/*", 412, "only query"},
				{"agent.Think?key=k", "true", "text/event-stream", 412, "only query"},
				{"agent.Think?key=k&durable", "true", "*/*", 412, "ctx.send"},
				{"agent.Think?key=k", "false", "*/*", 200, ""},
				{"agent.Peek?key=k", "true", "*/*", 200, ""},
				{"cart.Add?key=k", "true", "*/*", 200, ""}, // a plain service
			} {
				got := l.Send(http.MethodPost, url+"/v1/call/"+c.call, "{}", "Mesh-From-Handler", c.header, "Accept", c.accept)
				if got.StatusCode != c.status || !strings.Contains(got.Text, c.body) {
					t.Errorf("%+v: %d %s", c, got.StatusCode, got.Text)
				}
			}
		}
	})
}
