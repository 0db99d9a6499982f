//go:build process && linux

// Package workload has the loads that several folders put on a cluster. Each runs from its Start function until its
// method Check, which fails the test unless the cluster has kept its promises. None knows which faults it meets.
//
// This package is unstable.
package workload

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture"
)

// StartEntityWorkers starts a cluster that serves Counters, and with a store also Logs. Its Local member calls them.
// All members get the probeTimeout; 0 means the default.
func StartEntityWorkers(t *testing.T, size int, probeTimeout time.Duration, cfg fixture.Config) *entityfixture.Cluster {
	t.Helper()
	cfg.Worker = []string{entityfixture.Worker(t, "entityworker"), "--probe-timeout", probeTimeout.String()}
	c := entityfixture.StartCluster(t, size, cfg)
	local := node.Config{Profile: membership.Local, Observer: true}
	local.Limits.ProbeTimeout = probeTimeout
	c.StartLocal(local, nil)
	c.AwaitOwners("counter")
	return c
}
