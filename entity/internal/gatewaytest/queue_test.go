package gatewaytest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/queue"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/node"
)

// addStore gives a running node a store, and waits until the other nodes know.
func addStore(t *testing.T, n *node.Node) {
	entity.NewHost(n, entity.WithStore(store.NewMemory()), entity.Retention(time.Hour))
	time.Sleep(2 * time.Second)
}

// The gateway's own node has no store.
func TestMessagesUseStore(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		send := func(method, path string, status int, want string) testgateway.Response {
			t.Helper()
			var body string
			if strings.HasPrefix(path, "/v1/call/") || want == "takes no body" {
				body = `{"data":"hi"}`
			}
			a := l.Send(method, l.URLs[0]+path, body, "Content-Type", "application/json")
			if a.StatusCode != status || !strings.Contains(a.Text, want) {
				t.Errorf("%s %s: %d %s; want %d %s", method, path, a.StatusCode, a.Text, status, want)
			}
			return a
		}
		send("POST", "/v1/call/mesh.Echo?key=k&durable", 501, "--store")
		send("GET", "/v1/store", 501, "has no store")
		addStore(t, l.Members[1])
		send("POST", "/v1/call/mesh.Echo?key=k&durable=now", 200, `"data":"hi"`)
		location := send("POST", "/v1/call/mesh.Echo?key=k&durable=a%26b&delay=10s", 202, "").Header.Get("Location")
		send("GET", location+"&wait=1s", 200, `"state":"pending"`)
		send("GET", location+"&wait=1m", 200, `"reply":{`)
		page := testgateway.Decoded[queue.Page](t, send("GET", "/v1/queue/calls?state=done&service=mesh&key=k&limit=1", 200, `"id":"now"`))
		send("GET", fmt.Sprint("/v1/queue/calls?after=", page.Next), 200, `[{"id":"a`)
		send("GET", "/v1/queue/call?id=unknown&wait=1m", 404, "unknown")
		for _, path := range []string{"call", "call?id=x&wait=1h", "calls?state=x", "calls?limit=0", "calls?after=x", "calls?key=k"} {
			send("GET", "/v1/queue/"+path, 400, "")
		}
		l.Send("POST", l.URLs[0]+"/v1/call/mesh.Echo?key=k&durable", "{}", "Content-Type", "application/json", idempotencyHeader, "order-17")
		send("GET", "/v1/queue/call?id=order-17", 200, `"state":"done"`)
		send("POST", "/v1/call/mesh.Echo?key=k&durable=true", 400, "no value to generate")
		send("POST", "/v1/call/mesh.Ping?key=k&durable=now", 412, "another")
		send("POST", "/v1/call/cart.Hang?key=k&durable=slow&timeout=50ms", 202, `{"id":"slow"}`)
		if a := l.Send("POST", l.URLs[0]+"/v1/call/mesh.Echo?key=k", "", "Mesh-Durable", "async", "Prefer", "respond-async"); a.StatusCode != 202 {
			t.Errorf("Prefer: respond-async: %d %s", a.StatusCode, a.Text)
		}
		send("POST", "/v1/queue/cancel?id=slow", 400, "takes no body")
		send("POST", "/v1/queue/cancel", 400, "id")
		send("POST", "/v1/queue/drop", 400, "id")
		send("POST", "/v1/queue/drop?state=pending&service=mesh&key=", 400, "key is empty")
		send("POST", "/v1/queue/drop?state=pending&method=cart.Hang", 200, `{"changed":0,"matched":1}`)
		send("POST", "/v1/queue/drop?state=pending&method=cart.Hang&force=true", 200, `{"changed":1,"matched":1}`)
	})
}
