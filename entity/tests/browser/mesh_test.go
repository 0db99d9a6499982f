//go:build process && linux

package browser

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/tests/fixture"
)

const members = 5

// injection is a zone name that attempts cross-site scripting.
const injection = `<img src=x onerror=window.owned=1>`

// shop is the app of a cluster, which serves cart.* and order.*, and its clients.
type shop struct {
	*fixture.Cluster
	ready  atomic.Bool  // whether the app accepts orders
	orders atomic.Int64 // number of accepted orders
}

// newShop has no members yet.
func newShop(t *testing.T) *shop {
	flags := []string{"--cluster", "shop", "--profile", profile().String(), "--zone", "west"}
	return &shop{Cluster: fixture.NewCluster(t, fixture.Config{HTTP: true, Flags: flags, Env: []string{"GOMAXPROCS="}})}
}

func startShop(t *testing.T) *shop {
	t.Helper()
	c := newShop(t)
	app := httptest.NewServer(http.HandlerFunc(c.serve))
	t.Cleanup(app.Close)
	for i := range members {
		args := []string{"--bootstrap-expect", fmt.Sprint(members), "--app", app.URL, "--serve", "cart.*,order.*", "--store", "builtin"}
		if i < 3 { // the tests kill only later ones
			args = append(args, "--data-dir", t.TempDir())
		}
		c.Add(append(args, "--zone", []string{"west", "east", "north"}[i%3])...)
	}
	c.AwaitConverged()
	c.InitStore()
	return c
}

// addNamed starts a further member.
func (c *shop) addNamed(name string, flags ...string) *fixture.Node {
	return c.AddWith(func(n *fixture.Node) {
		n.Name = name
		n.Flags = append(n.Flags, flags...)
	})
}

// profile returns the members' profile. With Local, a busy browser could miss a frozen member before
// the others declare it dead.
func profile() membership.Profile {
	if testkit.EnforcesTargets() {
		return membership.Local
	}
	return membership.LAN
}

// serve is the app's handler. It rejects orders until ready is set.
func (c *shop) serve(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/order.Place" && !c.ready.Load():
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"detail":"the shop is closed"}`)
		return
	case r.URL.Path == "/order.Place":
		c.orders.Add(1)
	case r.URL.Path == "/cart.Add":
		<-time.After(rand.N(4 * time.Millisecond))
	}
	fmt.Fprint(w, `{"items":3}`)
}

// load sends calls until the test finishes.
func (c *shop) load() {
	go func() {
		for i := 0; c.T.Context().Err() == nil; i++ {
			method := []string{"cart.Show", "cart.Add", "cart.Show"}[rand.N(3)]
			c.status("POST", fmt.Sprintf("%s/v1/call/%s?key=user-%d", c.Node(i%(members-1)).URL, method, rand.N(10_000)), `{"item":"tea"}`)
			<-time.After(rand.N(16 * time.Millisecond))
		}
	}()
}

// status makes a request and returns the HTTP status, or 0 if the request fails.
func (c *shop) status(method, url, body string, headers ...string) int {
	r, err := http.NewRequestWithContext(c.T.Context(), method, url, strings.NewReader(body))
	if err != nil {
		return 0
	}
	for i := 0; i+1 < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

// owners returns a key's owners according to `meshnode owner`.
func (c *shop) owners(key string) []string {
	c.T.Helper()
	out := c.Node(1).MustRun("owner " + key + " --owners 4 -o json")
	return fixture.DecodeJSON[[]struct{ Owners []string }](c.T, out)[0].Owners
}
