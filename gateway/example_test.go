package gateway_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type hello struct {
	Name string `json:"name"`
}

var greet = rpc.NewMethod[hello, hello]("greeter.Hello")

// This example mounts a gateway on the application's own HTTP server.
func Example() {
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		panic(err)
	}
	defer n.Close()
	greet.Handle(n, func(_ context.Context, req *hello) (*hello, error) {
		return &hello{Name: "hello " + req.Name}, nil
	})
	startCtx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		panic(err)
	}
	server := httptest.NewServer(gateway.New(n, gateway.Config{}))
	defer server.Close()

	resp, err := http.Post(server.URL+"/v1/call/greeter.Hello?key=alice", "application/json", strings.NewReader(`{"name":"alice"}`))
	if err != nil {
		panic(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	fmt.Println(resp.Header.Get("Mesh-Node"), string(text), err)
	// Output:
	// a {"name":"hello alice"}
	//  <nil>
}
