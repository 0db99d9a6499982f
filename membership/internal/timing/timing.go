// Package timing defines the intervals, timeouts and fanouts of each membership profile.
package timing

import (
	"math"
	"time"
)

// Config holds the timings of one profile. The first group of fields configures memberlist.
type Config struct {
	ProbeInterval    time.Duration // one member is probed per interval
	ProbeTimeout     time.Duration // wait for a direct ack before indirect probes start
	GossipInterval   time.Duration
	PushPullInterval time.Duration // between two push/pulls with a random member
	StreamTimeout    time.Duration // for one push/pull
	DeadRetention    time.Duration // how long memberlist keeps dead members and gossips to them
	GossipNodes      int
	IndirectChecks   int
	SuspicionMult    int
	SuspicionMaxMult int // multiplies the suspicion timeout if no member confirms the suspicion
	RetransmitMult   int // transmissions of a message per decimal digit of the cluster size
	AwarenessMaxMult int // maximum factor by which an unhealthy node stretches its probe interval

	ListenTime     time.Duration // how long a node without seeds listens before it bootstraps
	HealInterval   time.Duration // between attempts to reconnect to missing members
	ContactTimeout time.Duration // for one request to a peer, such as for its identity
	BackoffMin     time.Duration // between rounds of join attempts
	BackoffMax     time.Duration
	LeaveTimeout   time.Duration // for the leave message to go out
}

// Of returns the timings of the profile "wan" or "local", and those of "lan" for any other name.
//
// RetransmitMult is 8, twice memberlist's default. With 4, in clusters of 5 to 9 nodes, one join in
// a hundred did not reach some node until the next push/pull. With 8, that did not happen in
// thousands of joins.
func Of(profile string) Config {
	t := Config{
		ProbeInterval: time.Second, ProbeTimeout: 500 * time.Millisecond,
		GossipInterval: 200 * time.Millisecond, GossipNodes: 6,
		PushPullInterval: 30 * time.Second, StreamTimeout: 10 * time.Second, DeadRetention: 30 * time.Second,
		IndirectChecks: 3, SuspicionMult: 4, SuspicionMaxMult: 6, RetransmitMult: 8, AwarenessMaxMult: 8,
		ListenTime: 3 * time.Second, HealInterval: 15 * time.Second, ContactTimeout: 3 * time.Second, LeaveTimeout: 5 * time.Second,
		BackoffMin: 250 * time.Millisecond, BackoffMax: 10 * time.Second,
	}
	switch profile {
	case "wan":
		t.ProbeInterval = 5 * time.Second
		t.ProbeTimeout = 3 * time.Second
		t.GossipInterval = 500 * time.Millisecond
		t.GossipNodes = 4
		t.PushPullInterval = time.Minute
		t.StreamTimeout = 30 * time.Second
		t.DeadRetention = 3 * time.Minute
		t.SuspicionMult = 6
		t.ListenTime = 10 * time.Second
		t.HealInterval = time.Minute
		t.ContactTimeout = 10 * time.Second
		t.LeaveTimeout = 10 * time.Second
		t.BackoffMin = time.Second
		t.BackoffMax = 30 * time.Second
	case "local":
		t.ProbeInterval = 250 * time.Millisecond
		t.ProbeTimeout = 150 * time.Millisecond
		t.GossipInterval = 50 * time.Millisecond
		t.PushPullInterval = 5 * time.Second
		t.StreamTimeout = 2 * time.Second
		t.DeadRetention = 20 * time.Second
		t.IndirectChecks = 2
		t.SuspicionMaxMult = 4
		t.ListenTime = 750 * time.Millisecond
		t.HealInterval = 2 * time.Second
		t.ContactTimeout = time.Second
		t.LeaveTimeout = 2 * time.Second
		t.BackoffMin = 100 * time.Millisecond
		t.BackoffMax = 2 * time.Second
	}
	return t
}

// MaxSuspicion returns the timeout of an unconfirmed suspicion in a cluster of n nodes.
func (t *Config) MaxSuspicion(n int) time.Duration {
	suspicion := time.Duration(float64(t.SuspicionMult) * math.Max(1, math.Log10(float64(n))) * float64(t.ProbeInterval))
	if n >= t.SuspicionMult { // enough members to confirm, so memberlist starts with the longer timeout
		suspicion *= time.Duration(t.SuspicionMaxMult)
	}
	return suspicion
}

// MaxPause returns the shortest suspicion timeout: a shorter pause alone does not cause removal.
func (t *Config) MaxPause() time.Duration { return time.Duration(t.SuspicionMult) * t.ProbeInterval }

// SettleDelay returns how long to wait, after the given attempt (counted from 0), for memberlist to
// apply a message or a push/pull, which it does asynchronously.
func (t *Config) SettleDelay(attempt int) time.Duration { return t.GossipInterval / 8 << attempt }
