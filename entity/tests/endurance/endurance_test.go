//go:build process && linux

package endurance

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/prometheus/procfs"

	"github.com/meshnode/meshnode/entity/internal/shop"
	"github.com/meshnode/meshnode/entity/queue"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload/shopload"
	"github.com/meshnode/meshnode/tests/fixture"
)

const (
	enduranceRounds = 6 // two each to warm up, as the baseline, and to compare with it
	samplesPerRound = 10
	// allowedGrowth is between the last two thirds of the run. A use that grows steadily from zero has 5/3.
	allowedGrowth = 1.15
	// ratePerTenant keeps each tenant's orders below their limit, and its wallets mostly idle.
	ratePerTenant = 2
	maxLag        = 500 * time.Millisecond
	probeTime     = 12 * time.Second // as long as the delays of most messages
)

// Under half of the load that the cluster can serve, the nodes and apps stop using more resources. Each round has
// new tenants and deletes the previous ones, so the live data stays the same while keys come and go.
func TestEndurance(t *testing.T) {
	entityfixture.Apps(t) // needs the real network
	fixture.InNetwork(t, func(network *fixture.Network) {
		roundTime := time.Duration(fixture.EnvUint("ENDURANCE_MINUTES", 14)) * time.Minute / enduranceRounds
		c := shopload.Start(t, network, fixture.Builtin, "--store-retention", "1m")
		capacity, finished := measureCapacity(c)
		t.Logf("the capacity is %.0f requests per second", capacity)

		used := resourceUse{}
		for round := 0; round < enduranceRounds && !t.Failed(); round++ {
			s, requests := openSteadyShop(t.Context(), c, uint64(round), capacity/2)
			var clearing sync.WaitGroup
			if round > 0 { // The first audit has also waited for the messages of the probes.
				for _, old := range finished {
					clearing.Go(func() { old.Clear(t.Context()) })
				}
				finished = nil
			}
			ticks := time.Tick(roundTime / samplesPerRound)
			for range samplesPerRound {
				<-ticks
				for _, n := range c.Nodes() {
					used.sample(t, n, round)
				}
			}
			clearing.Wait()
			auditing := time.Now()
			s.Audit(t.Context())
			t.Logf("round %d: %v; audited in %.0f s", round+1, requests, time.Since(auditing).Seconds())
			if requests.Failed.Load() > requests.Prompt.Load()/100 {
				t.Error("over 1 % of the requests have failed; this test needs a quiet machine")
			}
			finished = append(finished, s)
		}
		t.Logf("the means of each round:\n%s", used)
		for r, means := range used {
			if r.keepsGrowing(means) {
				t.Errorf("%s: %s do not level off: %.0f", r.node, r.what, *means)
			}
		}
		c.ReportChecks()
	})
}

func openSteadyShop(ctx context.Context, c *shopload.Deployment, seed uint64, rate float64) (*shop.Shop, *shopload.Requests) {
	requests := &shopload.Requests{}
	s := c.NewShop(shop.Config{Seed: seed, Rate: rate, Tenants: max(3, int(rate/ratePerTenant)), Release: shopload.FirstRelease, Done: requests.Add})
	s.Open(ctx)
	return s, requests
}

// measureCapacity raises the load until the cluster falls behind. Calls go before messages and timers, so those fall
// behind first. It returns the highest rate at which all work has kept up, and the shops
// that it has used.
func measureCapacity(c *shopload.Deployment) (capacity float64, probes []*shop.Shop) {
	for rate := 70.0; ; rate *= 1.4 {
		ctx, cancel := context.WithTimeout(c.T.Context(), probeTime)
		s, requests := openSteadyShop(ctx, c, uint64(enduranceRounds+len(probes)), rate)
		<-ctx.Done()
		cancel()
		probes = append(probes, s)
		served := float64(requests.Prompt.Load()) / probeTime.Seconds()
		lag := deliveryLag(c)
		c.T.Logf("at %.0f per second, %v; messages are %v late", rate, requests, lag)
		isWarm := len(probes) > 1
		if isWarm && (served < 0.8*rate || lag > maxLag) {
			if capacity == 0 {
				c.T.Fatal("no request succeeds")
			}
			return capacity, probes
		}
		capacity = served
	}
}

// deliveryLag returns how long the oldest due message has waited.
func deliveryLag(c *shopload.Deployment) time.Duration {
	operator, err := c.Dial(c.T.Context(), 0)
	fixture.Must(c.T, err)
	defer operator.Close()
	status, err := queue.New(operator).Status(c.T.Context())
	fixture.Must(c.T, err)
	if status.Due == 0 {
		return 0
	}
	return status.Now.Sub(status.Oldest)
}

type resource struct {
	node, what string
	noise      float64 // a growth that shows nothing
}

func (r resource) keepsGrowing(means *[enduranceRounds]float64) bool {
	middle := (means[2] + means[3]) / 2
	last := (means[4] + means[5]) / 2
	return last > middle*allowedGrowth+r.noise
}

// resourceUse has the mean of each round.
type resourceUse map[resource]*[enduranceRounds]float64

func (u resourceUse) sample(t *testing.T, n *fixture.Node, round int) {
	add := func(name string, value, noise float64) {
		r := resource{n.Name, name, noise}
		if u[r] == nil {
			u[r] = new([enduranceRounds]float64)
		}
		u[r][round] += value / samplesPerRound
	}
	for i, pid := range n.Tree() {
		p, err := procfs.NewProc(pid)
		fixture.Must(t, err)
		status, err := p.NewStatus()
		fixture.Must(t, err)
		descriptors, err := p.FileDescriptorsLen()
		fixture.Must(t, err)
		owner := "app" // with its supervisor
		if i == 0 {
			owner = "node"
		}
		add(owner+" memory MiB", float64(status.RssAnon)/(1<<20), 4)
		add(owner+" descriptors", float64(descriptors), 5)
	}
	add("node goroutines", goroutines(t, n), 30)
	_ = filepath.Walk(n.Dir, func(_ string, file fs.FileInfo, err error) error {
		switch {
		case err != nil: // It was deleted meanwhile.
		case file.Name() == "redo.log": // It is truncated at 32 MiB, which may take longer than the run.
			add("disk log MiB", float64(file.Size())/(1<<20), 32)
		case file.Name() == "ballast": // Its size would hide the growth of the data.
			add("disk ballast MiB", float64(file.Size())/(1<<20), 4)
		default:
			add("disk data MiB", float64(file.Size())/(1<<20), 4)
		}
		return nil
	})
}

func (u resourceUse) String() string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	byName := func(a, b resource) int { return strings.Compare(a.what+a.node, b.what+b.node) }
	for _, r := range slices.SortedFunc(maps.Keys(u), byName) {
		fmt.Fprintf(table, "%s\t%s\t%5.0f\n", r.what, r.node, *u[r])
	}
	_ = table.Flush() // to memory
	return text.String()
}

func goroutines(t *testing.T, n *fixture.Node) float64 {
	metrics := fixture.ResponseText(http.Get(n.URL + "/metrics"))
	match := regexp.MustCompile(`(?m)^go_goroutines\S* (\S+)`).FindStringSubmatch(metrics)
	if match == nil {
		t.Fatalf("%s does not report its goroutines: %.200s", n.Name, metrics)
	}
	count, err := strconv.ParseFloat(match[1], 64)
	fixture.Must(t, err)
	return count
}
