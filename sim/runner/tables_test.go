package runner

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/router"
)

// A node may execute a call shortly after its table has moved the partition away. A slow process
// gets more slack.
func TestOwnershipSlackAfterTableChange(t *testing.T) {
	before, err := router.New([]router.Member{{Name: "a"}}, router.Params{Partitions: 256})
	if err != nil {
		t.Fatal(err)
	}
	after, err := router.New([]router.Member{{Name: "b"}}, router.Params{Partitions: 256})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		ago  time.Duration
		slow bool
		want bool
	}{
		{0, false, true},
		{10 * tableSlack, false, false},
		{10 * tableSlack, true, true},
		{2 * failoverSlack, true, false},
	} {
		now := time.Now()
		truth := newGroundTruth(now, false)
		if c.slow {
			truth.begin([]int{0}, true, true, now)
		}
		all := &tables{
			run:  &run{truth: truth},
			used: map[nodeService][]usedTable{{}: {{before, now.Add(-c.ago)}}},
		}
		if got := all.owned(0, "", 7, after, "a"); got != c.want {
			t.Errorf("%v after the change, slow %v: owned %v", c.ago, c.slow, got)
		}
	}
}
