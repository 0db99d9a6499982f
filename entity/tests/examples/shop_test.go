//go:build process && linux

package examples

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture"
)

// exampleApp is an example's app on three nodes with the built-in store.
type exampleApp struct {
	*entityfixture.Cluster
	leader *fixture.Node // of the store, at the start
	urls   []string      // of the gateways; the leader's is first
}

func startExample(t *testing.T, kind string, app ...string) *exampleApp {
	t.Helper()
	c := &exampleApp{Cluster: entityfixture.StartCluster(t, 3, fixture.Config{HTTP: true, Store: fixture.Builtin, App: app})}
	c.StartLocal(node.Config{Observer: true, Profile: membership.Local}, nil)
	c.AwaitOwners(kind)
	c.leader = c.Leader()
	c.urls = []string{c.leader.URL}
	for _, n := range c.Nodes() {
		if n != c.leader {
			c.urls = append(c.urls, n.URL)
		}
	}
	return c
}

// keysOfLeader returns some keys of a kind that the store's leader owns.
func (c *exampleApp) keysOfLeader(kind string) []string {
	return slices.DeleteFunc(fixture.Keys(200)[100:], func(key string) bool {
		_, owner := c.Local.TableOf(kind).Lookup(key)
		return owner != c.leader.Name
	})
}

// startAppClient starts a program that calls an example's app.
func startAppClient(t *testing.T, name, stdin string, args ...string) *fixture.Process {
	t.Helper()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin = strings.NewReader(stdin)
	return fixture.Launch(t, name, cmd)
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
	dir := entityfixture.Example(t, "shop")
	addrs := fixture.FreeAddrs(t, 2)
	web := "http://" + addrs[0]
	t.Setenv("WEB_PORT", strings.TrimPrefix(addrs[0], "127.0.0.1:"))
	t.Setenv("PAYMENTS_PORT", strings.TrimPrefix(addrs[1], "127.0.0.1:"))
	startAppClient(t, "payments", "", "node", dir+"/dist/payments.js")
	c := startExample(t, "order", "node", dir+"/dist/app.js")
	startAppClient(t, "web", "", "env", "NODES="+strings.Join(c.urls, ","), "node", dir+"/dist/web.js")
	for _, path := range []string{"/", "/dist/page.js", "/node_modules/meshnode/dist/index.js", "/node_modules/meshnode/dist/client/client.js"} {
		fixture.AwaitMatch(t, "^200", fixture.StatusAndBody(web+path))
	}
	for _, path := range []string{"/v1/call/stock.Take?key=mug", "/v1/call/checkout.Signal?key=0-1", "/webhook"} {
		fixture.AwaitMatch(t, "^404 $", fixture.StatusAndBody(web+path))
	}
	// Forwarded, the first header would send a message, and the second would crash the web server.
	if out := fixture.MustExecute(t, "curl", "-si", "-d", "null", "-H", "Mesh-Durable: x", "-H", "Trailer: x", web+"/v1/call/cart.Get?key=a"); strings.HasPrefix(out, "HTTP/1.1 202") {
		t.Errorf("a visitor sent a message:\n%s", out)
	}

	const workers = 10
	_, wg, _ := fixture.Background(t)
	for first := range workers {
		wg.Go(func() {
			for i := first; i < shopCustomers && !t.Failed(); i += workers {
				products, _ := shopBasket(i)
				for _, product := range products {
					fixture.CallApp[any](t, web, "cart.Add", fmt.Sprint(i), product)
				}
				fixture.CallApp[string](t, web, "cart.Checkout", fmt.Sprint(i), nil)
				if i == shopCustomers/2 {
					c.leader.Kill()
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
		pending, err := c.Messages(store.Pending)
		if err != nil || slices.ContainsFunc(pending, func(m store.Message) bool { return m.Timer == "" }) { // timers expire the runs
			return false
		}
		board = fixture.QueryApp[struct{ Sold map[string]int }](t, web, "board.Get", "shop").Sold
		return maps.Equal(board, want)
	}, func() string { return fmt.Sprintf("board %+v, want %+v; queue: %v", board, want, c.Undelivered()) })
	for product, sold := range want {
		if got := fixture.QueryApp[int](t, c.urls[1], "stock.Get", product); got != sold {
			t.Errorf("stock of %s: %+v, want %+v", product, got, sold)
		}
	}
	if dead := c.DeadLetters(); len(dead) > 0 {
		t.Errorf("dead letters: %+v", dead)
	}
}

// checkShopOrders checks that exactly the confirmed orders were charged and took stock.
func checkShopOrders(t *testing.T, url, web string, stock map[string]int) {
	t.Helper()
	statuses, sold := map[string]int{}, map[string]int{}
	for i := range shopCustomers {
		status, balance := fixture.QueryApp[string](t, url, "checkout.Result", fmt.Sprint(i, "-1")), 100
		statuses[status]++
		if _, price := shopBasket(i); status == "confirmed" {
			balance -= price
		}
		for _, item := range fixture.QueryApp[[]shopItem](t, url, "order.Get", fmt.Sprint(i, "-1")) {
			sold[item.Product] += item.Quantity
		}
		if got := fixture.StatusAndBody(fmt.Sprint(web, "/balance/", i))(); got != fmt.Sprint("200 ", balance) {
			t.Errorf("customer %d, whose order is %s, has the balance %q; want $%d", i, status, got, balance)
		}
	}
	// The provider would repeat a late webhook forever if it failed.
	fixture.MustExecute(t, "curl", "-sSf", "-d", `{"order":"0-1","paid":true}`, "-H", "Authorization: for local use only", web+"/webhook")
	if want := map[string]int{"confirmed": 25, "out of stock": 15, "declined": 20}; !maps.Equal(statuses, want) {
		t.Errorf("orders: %v, want %v", statuses, want)
	}
	if !maps.Equal(sold, stock) {
		t.Errorf("the confirmed orders contain %v, but the stock is %+v", sold, stock)
	}
}
