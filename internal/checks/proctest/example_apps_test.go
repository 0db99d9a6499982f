//go:build process && unix

package proctest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/store"
)

// appCluster is three nodes that run an example's app on the built-in store.
type appCluster struct {
	*storeObserver
	leader *process // of the store, at the start
	nodes  *cluster
	urls   []string // of the gateways; the leader's is first
}

func startAppCluster(t *testing.T, kind string, app ...string) *appCluster {
	t.Helper()
	addrs, nodes, c := sdkAddrs(t, 7), &cluster{t: t}, &appCluster{}
	for i, web := range addrs[3:6] {
		args := []string{"--join", strings.Join(addrs[:3], ","), "--http", web, "--store", "builtin", "--data-dir", t.TempDir()}
		if i == 0 {
			args = append(args, "--bootstrap")
		}
		nodes.members = append(nodes.members, start(t, fmt.Sprint("node-", i+1), addrs[i], slices.Concat(args, []string{"--"}, app)...))
		c.urls = append(c.urls, "http://"+web)
	}
	c.nodes = nodes
	nodes.waitAppsHealthy()
	nodes.waitConverged(3)
	c.storeObserver = startObserver(t, node.Config{Bind: addrs[6], Seeds: addrs[:3], Profile: membership.Local}, storeLocation{}, kind, 3)
	leader := c.awaitVoters()[0].Node
	i := slices.IndexFunc(nodes.members, func(p *process) bool { return p.name == leader })
	c.leader, c.urls[0], c.urls[i] = nodes.members[i], c.urls[i], c.urls[0]
	return c
}

// keysOfLeader returns some keys of a kind that the store's leader owns.
func (c *appCluster) keysOfLeader(kind string) []string {
	return slices.DeleteFunc(keysOf(200)[100:], func(key string) bool {
		_, owner := c.n.TableOf(kind).Lookup(key)
		return owner != c.leader.name
	})
}

// startAppClient starts a program that calls an example's app.
func startAppClient(t *testing.T, name, stdin string, args ...string) *process {
	t.Helper()
	p := &process{name: name, cmd: exec.Command(args[0], args[1:]...), log: &testkit.Log{}, done: make(chan struct{})}
	p.cmd.Stdin, p.cmd.Stdout, p.cmd.Stderr = strings.NewReader(stdin), p.log, p.log
	p.launch(t)
	return p
}

// callApp retries a call with one idempotency key for up to a minute. Any goroutine may use it.
func callApp[T any](t *testing.T, url, method, key string, request any) T {
	t.Helper()
	return postApp[T](t, url, method, key, encodeJSON(request), http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {rand.Text()}})
}

// queryApp is callApp for a query, which takes no idempotency key.
func queryApp[T any](t *testing.T, url, method, key string) T {
	t.Helper()
	return postApp[T](t, url, method, key, nil, http.Header{})
}

func postApp[T any](t *testing.T, url, method, key string, request []byte, header http.Header) (reply T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	attempt := func() error {
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, url+"/v1/call/"+method+"?key="+key, bytes.NewReader(request)) // the URL is valid
		r.Header = header
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // a truncated body fails to decode
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", resp.Status, body)
		}
		return json.Unmarshal(body, &reply)
	}
	for err := attempt(); err != nil; err = attempt() {
		if !pause.For(ctx, 50*time.Millisecond) {
			t.Errorf("%s of %s: %v", method, key, err)
			break
		}
	}
	return reply
}

type shopItem struct {
	Product  string
	Quantity int
}

const shopCustomers = 60

// shopBasket returns the order of a customer. Only five of the orders for a teapot can succeed, and
// no customer can afford two kettles with a mug.
func shopBasket(customer int) (products []string, price int) {
	switch customer % 3 {
	case 0:
		return []string{"mug", "kettle"}, 57
	case 1:
		return []string{"mug", "teapot"}, 42
	}
	return []string{"mug", "kettle", "kettle"}, 102
}

func TestExampleShop(t *testing.T) {
	dir := os.Getenv("PROCTEST_SHOP")
	if dir == "" {
		t.Fatal("PROCTEST_SHOP is not set; run .ci/run examples")
	}
	addrs := sdkAddrs(t, 2)
	web := "http://" + addrs[0]
	t.Setenv("WEB_PORT", strings.TrimPrefix(addrs[0], "127.0.0.1:"))
	t.Setenv("PAYMENTS_PORT", strings.TrimPrefix(addrs[1], "127.0.0.1:"))
	startAppClient(t, "payments", "", "node", dir+"/dist/payments.js")
	c := startAppCluster(t, "order", "node", dir+"/dist/app.js")
	startAppClient(t, "web", "", "env", "NODES="+strings.Join(c.urls, ","), "node", dir+"/dist/web.js")
	for _, path := range []string{"/", "/dist/page.js", "/node_modules/meshnode/dist/index.js", "/node_modules/meshnode/dist/client/client.js"} {
		awaitMatch(t, "^200", statusAndBody(web+path))
	}
	for _, path := range []string{"/v1/call/stock.Take?key=mug", "/v1/call/checkout.Signal?key=0-1", "/webhook"} {
		awaitMatch(t, "^404 $", statusAndBody(web+path))
	}
	// Forwarded, the first header would send a message, and the second would crash the web server.
	if out := mustExecute(t, "curl", "-si", "-d", "null", "-H", "Mesh-Durable: x", "-H", "Trailer: x", web+"/v1/call/cart.Get?key=a"); strings.HasPrefix(out, "HTTP/1.1 202") {
		t.Errorf("a visitor sent a message:\n%s", out)
	}

	const workers = 10
	_, wg, _ := background(t)
	for first := range workers {
		wg.Go(func() {
			for i := first; i < shopCustomers && !t.Failed(); i += workers {
				products, _ := shopBasket(i)
				for _, product := range products {
					callApp[any](t, web, "cart.Add", fmt.Sprint(i), product)
				}
				callApp[string](t, web, "cart.Checkout", fmt.Sprint(i), nil)
				if i == shopCustomers/2 {
					c.leader.kill()
				}
			}
		})
	}
	wg.Wait()

	// An order that is out of teapots has been paid, and has taken a mug. Neither may count.
	want := map[string]int{"mug": 25, "kettle": 20, "teapot": 5}
	checkShopOrders(t, c.urls[1], web, want)
	var board map[string]int
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		pending, err := c.messages(store.Pending)
		if err != nil || slices.ContainsFunc(pending, func(m store.Message) bool { return m.Timer == "" }) { // timers expire the runs
			return false
		}
		board = queryApp[struct{ Sold map[string]int }](t, web, "board.Get", "shop").Sold
		return maps.Equal(board, want)
	}, func() string { return fmt.Sprintf("board %+v, want %+v; queue: %v", board, want, c.undelivered()) })
	for product, sold := range want {
		if got := queryApp[int](t, c.urls[1], "stock.Get", product); got != sold {
			t.Errorf("stock of %s: %+v, want %+v", product, got, sold)
		}
	}
	if dead := c.deadLetters(); len(dead) > 0 {
		t.Errorf("dead letters: %+v", dead)
	}
}

// checkShopOrders checks that exactly the confirmed orders were charged and took stock.
func checkShopOrders(t *testing.T, url, web string, stock map[string]int) {
	t.Helper()
	statuses, sold := map[string]int{}, map[string]int{}
	for i := range shopCustomers {
		status, balance := queryApp[string](t, url, "checkout.Result", fmt.Sprint(i, "-1")), 100
		statuses[status]++
		if _, price := shopBasket(i); status == "confirmed" {
			balance -= price
		}
		for _, item := range queryApp[[]shopItem](t, url, "order.Get", fmt.Sprint(i, "-1")) {
			sold[item.Product] += item.Quantity
		}
		if got := statusAndBody(fmt.Sprint(web, "/balance/", i))(); got != fmt.Sprint("200 ", balance) {
			t.Errorf("customer %d, whose order is %s, has the balance %q; want $%d", i, status, got, balance)
		}
	}
	// The provider would repeat a late webhook forever if it failed.
	mustExecute(t, "curl", "-sSf", "-d", `{"order":"0-1","paid":true}`, "-H", "Authorization: for local use only", web+"/webhook")
	if want := map[string]int{"confirmed": 25, "out of stock": 15, "declined": 20}; !maps.Equal(statuses, want) {
		t.Errorf("orders: %v, want %v", statuses, want)
	}
	if !maps.Equal(sold, stock) {
		t.Errorf("the confirmed orders contain %v, but the stock is %+v", sold, stock)
	}
}
