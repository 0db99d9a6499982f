//go:build long

package gossip

import "testing"

// There are more members than largeFanout.
func TestPacketsBlockedMany(t *testing.T) { testPacketsBlocked(t, LAN, 24) }
