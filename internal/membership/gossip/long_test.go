//go:build long

package gossip

import (
	"testing"

	"github.com/meshnode/meshnode/membership"
)

// There are more members than largeFanout.
func TestPacketsBlockedMany(t *testing.T) { testPacketsBlocked(t, membership.LAN, 24) }
