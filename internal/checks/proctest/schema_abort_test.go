//go:build process && unix

package proctest

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/entities/schemacount"
)

// rollout runs a subcommand of "meshnode rollout", and checks its exit status and a part of its output.
func (c *tallyCluster) rollout(args string, status int, want string) {
	c.t.Helper()
	r := execute(c.t, daemon, strings.Fields("rollout "+args+" --addr "+c.addrs[0])...)
	output := r.stdout + r.stderr
	c.t.Logf("meshnode rollout %s\n%s", args, output)
	if r.status != status || !strings.Contains(output, want) {
		c.t.Fatalf("exit status %d; want %d and %q", r.status, status, want)
	}
}

// migrated returns the number of tallies with schema 2, according to "meshnode rollout status".
func (c *tallyCluster) migrated() int64 {
	c.t.Helper()
	text := mustExecute(c.t, daemon, "rollout", "status", "tally", "-o", "json", "--timeout", "1m", "--addr", c.addrs[0])
	bySchema := map[uint32]int64{}
	for _, count := range decodeJSON[[]schemacount.Rollout](c.t, text)[0].Entities.Schemas {
		bySchema[count.Schema] = count.Entities
	}
	if bySchema[1]+bySchema[2] != tallyKeys {
		c.t.Fatalf("want %d entities in %s", tallyKeys, text)
	}
	return bySchema[2]
}

// transfer makes n random transfers, and applies those that succeed to balances. It returns how many a rollout has refused.
func (c *tallyCluster) transfer(rnd *rand.Rand, n int, balances []int) (held int) {
	c.t.Helper()
	for i := range n {
		from := rnd.IntN(tallyKeys)
		to := (from + 1 + rnd.IntN(tallyKeys-1)) % tallyKeys
		url := fmt.Sprintf("http://%s/v1/call/tally.Transfer?key=%d", c.addrs[tallyNodes+i%tallyNodes], from)
		switch text := responseText(postJSON(url, fmt.Sprintf(`{"to": "%d"}`, to))); {
		case strings.HasPrefix(text, "200 "):
			balances[from]--
			balances[to]++
		case strings.Contains(text, "MigrationHeld"):
			held++
		default:
			c.t.Fatalf("the transfer from %d to %d: %s", from, to, text)
		}
	}
	return held
}

// addToAll writes every tally, and compares it with balances.
func (c *tallyCluster) addToAll(balances []int) {
	c.t.Helper()
	for key := range balances {
		balances[key]++
		if got, err := c.call(key, "Add", key); err != nil || got.Count != balances[key] {
			c.t.Fatalf("key %d: %+v, %v; want %d", key, got, err, balances[key])
		}
	}
}

func TestUpgradeKeepsAnAbortedCanaryFromSpreading(t *testing.T) {
	c := startTallies(t)
	rnd := rand.New(rand.NewPCG(1, 1))
	balances := make([]int, tallyKeys)
	c.addToAll(balances)
	c.rollout("set 2 --percent 0", 0, "tally: 0% to 2")
	c.restartAsVersion2(tallyNodes - 1)
	c.rollout("set 2 --percent 10", 1, "tally from 1 to 2")
	c.rollout("set 2 --percent 10 --migrate", 0, "cannot be undone")
	if held := c.transfer(rnd, 100, balances); held > 0 {
		t.Errorf("at 10 %%, %d transfers were refused", held)
	}

	c.rollout("set 2 --percent 0", 0, "tally: 0% to 2")
	before := c.migrated()
	held := c.transfer(rnd, 600, balances)
	c.addToAll(balances)
	after := c.migrated()
	t.Logf("%d entities were migrated at the abort, and %d after 600 more transfers, of which %d were refused", before, after, held)
	if after != before || held == 0 {
		t.Error("want the same count, and some refusals")
	}

	c.rollout("status", 0, `need the members of version "2"`)
	c.rollout("clear", 1, "--migrate")
	web := &http.Client{Timeout: testkit.Timeout}
	text := responseText(web.Get("http://" + c.addrs[tallyNodes] + "/v1/rollouts"))
	if !strings.Contains(text, fmt.Sprintf(`{"schema":2,"entities":%d}`, after)) {
		t.Errorf("GET /v1/rollouts: %s", text)
	}
}
