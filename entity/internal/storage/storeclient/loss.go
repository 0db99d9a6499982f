package storeclient

import (
	"fmt"

	"github.com/meshnode/meshnode/entity/store"
)

// Lost returns the first evidence that the store has lost commits that this node had seen, or "".
func (c *Client) Lost() string {
	if evidence := c.lost.Load(); evidence != nil {
		return *evidence
	}
	return ""
}

func (c *Client) reportLoss(evidence string) {
	if evidence != "" && c.lost.CompareAndSwap(nil, &evidence) {
		log := c.log.Sample(nil) // the failures before have used up the rate limit
		log.Error().Str("evidence", evidence).Msg("the store has lost acknowledged commits")
	}
}

// checkVersion reports an entity that is older than the node knew before the read. An absent one may have been deleted.
func (c *Client) checkVersion(read *store.Read, found store.Version) {
	if read.Type == store.ReadEntity && found != 0 && found < read.Known {
		c.regressions.Add(1)
		c.reportLoss(fmt.Sprintf("an entity of the kind %s went back from version %d to %d", read.Entity.Kind, read.Known, found))
	}
}
