package singleton

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
)

// cluster has the owners a and b, the observer c, and one register.
type cluster struct {
	table      *router.Table
	register   string
	ineligible []string
}

func (c *cluster) Get(_, _ string) (string, bool) { return c.register, true }
func (*cluster) Logger() zerolog.Logger           { return zerolog.Nop() }
func (c *cluster) TableOf(string) *router.Table   { return c.table }

func (c *cluster) Set(_ context.Context, _, _, value string) error {
	c.register = value
	return nil
}

func (*cluster) Members() *member.Snapshot {
	return &member.Snapshot{Members: []member.Info{{Name: "a"}, {Name: "b"}, {Name: "c"}}}
}

type named struct {
	*cluster
	name string
}

func (n named) Name() string { return n.name }

func TestWhoRunsAJob(t *testing.T) {
	table, err := router.New([]router.Member{{Name: "a"}, {Name: "b"}}, router.Params{Partitions: 64})
	if err != nil {
		t.Fatal(err)
	}
	key := "k"
	for table.Owner(table.Partition(key)) != "b" {
		key += "k"
	}
	for name, test := range map[string]struct {
		rounds   string // x fails, . succeeds, and - succeeds while b is ineligible
		interval time.Duration
		cluster  cluster
		want     string // who runs each round
	}{
		"the owner":                         {"...", time.Minute, cluster{}, "bbb"},
		"the next after three failures":     {"xxx..", time.Minute, cluster{}, "bbbaa"},
		"all in turn":                       {"xxxxxxxxxx", time.Minute, cluster{}, "bbbaaacccb"},
		"the same after a brief outage":     {"xxxxxx.", time.Second, cluster{}, "bbbbbbb"},
		"the same after single failures":    {"xx.xx.x", time.Minute, cluster{}, "bbbbbbb"},
		"the only one, despite failures":    {"xxxxxxx", time.Minute, cluster{ineligible: []string{"b", "c"}}, "aaaaaaa"},
		"the owner, if who failed has left": {".", time.Minute, cluster{register: "gone"}, "b"},
		"the same after an earlier turn":    {"xx-x.", time.Minute, cluster{}, "bbabb"},
		"nobody":                            {".", time.Minute, cluster{ineligible: []string{"a", "b", "c"}}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &test.cluster
			c.table = table
			var jobs []*Job
			var round rune
			for _, self := range c.Members().Names() {
				eligible := func(m member.Info) bool {
					return !slices.Contains(c.ineligible, m.Name) && (round != '-' || m.Name != "b")
				}
				jobs = append(jobs, &Job{Node: named{c, self}, Registers: c, Key: key, Eligible: eligible})
			}
			got := ""
			for _, round = range test.rounds {
				for _, j := range slices.DeleteFunc(slices.Clone(jobs), func(j *Job) bool { return !j.Assigned() }) {
					got += j.Node.Name()
					j.Report(t.Context(), map[rune]error{'x': io.EOF}[round])
				}
				time.Sleep(test.interval)
			}
			if got != test.want {
				t.Errorf("%s: got %s; want %s", name, got, test.want)
			}
		})
	}
}
