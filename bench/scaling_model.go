package main

import (
	"math"
	"time"
)

// The values of the membership profile lan and of memberlist's defaults. The measurements show
// whether they still match.
const (
	probeEvery    = time.Second
	gossipEvery   = 200 * time.Millisecond
	gossipFanout  = 6
	packetBytes   = 1400
	pushPullLeast = 30 * time.Second
	pushPullFlat  = 32 // the push/pull interval grows above this cluster size
	suspicionMult = 4
	suspicionMax  = 6
	retransmit    = 8
	debounceMin   = 5 * time.Millisecond // membership's debounce delay, up to debounceFlat members
	debounceFlat  = 50
)

// retransmits returns how often each node retransmits a broadcast: memberlist's RetransmitMult *
// ceil(log10(n+1)).
func retransmits(n float64) float64 { return retransmit * math.Ceil(math.Log10(n+1)) }

// pushPullEvery returns the time between two push/pulls that a node starts: memberlist's
// PushPullInterval * (ceil(log2 n - log2 32) + 1).
func pushPullEvery(n int) time.Duration {
	if n <= pushPullFlat {
		return pushPullLeast
	}
	return pushPullLeast * time.Duration(math.Ceil(math.Log2(float64(n))-math.Log2(pushPullFlat))+1)
}

// suspicion returns the shortest time that a suspect has to refute, in seconds. This is Lifeguard's
// minimum. It applies when SuspicionMult-2 other nodes confirm the suspicion. The longest time is
// suspicionMax times as much.
func suspicion(n float64) float64 {
	return suspicionMult * max(1, math.Log10(n)) * probeEvery.Seconds()
}

// firstProbe returns the mean time, in seconds, until some node probes a dead one. Each of the
// other nodes does so once in about n-1 periods, at its own phase. SWIM counts whole periods and,
// for random probes, expects 1/(1-e^-1) = e/(e-1) = 1.58 of them. The time itself is one period.
func firstProbe(float64) float64 { return probeEvery.Seconds() }

// beaconsPerSecond is the rate of the empty packets that a node sends so that restarted members
// find their cluster: two per two probe intervals.
const beaconsPerSecond = 1

// debounce returns how long a node waits for further membership events before it applies a change,
// in seconds.
func debounce(n float64) float64 { return debounceMin.Seconds() * max(1, n/debounceFlat) }

// detection returns the mean time from a crash until the first node declares the member dead, in
// seconds: the wait for a probe, the probe's timeout and the suspicion timeout.
func detection(n float64) float64 { return firstProbe(n) + probeEvery.Seconds() + suspicion(n) }

// dropping returns the mean time from a crash until the first node removes the member from its
// view, in seconds.
func dropping(n float64) float64 { return detection(n) + debounce(n) }

// maxGossip returns the upper bound on a node's UDP traffic, in bytes per second: full datagrams to
// its fanout in each gossip interval, plus a probe and an ack with piggybacked broadcasts.
func maxGossip(float64) float64 {
	return packetBytes * (gossipFanout/gossipEvery.Seconds() + 2/probeEvery.Seconds())
}

// listsOfJoin is the number of full member lists that a new node receives. Its three seeds send one
// each before it joins. The node that it joins sends two: one for the join, and one when the new
// node checks that it was admitted.
const listsOfJoin = 5.0

// The number of member lists sent when a process restarts. Its own join takes two exchanges and
// eight lists, one of which it sends. Other nodes may try to reconnect to the member before they
// learn that it is back. Each such attempt (fetch the list, join, fetch again) takes four lists,
// three of them sent by the restarted process.
const (
	listsOfReturn   = 8.0
	listsOfReturner = 1.0
	listsOfSearch   = 4.0
	listsToAsker    = 3.0
)

// largestShare returns the bound on a member's partitions relative to the average. With the default
// slack, the bound is rounded to the nearest and at least 1.
func largestShare(members, partitions float64) float64 {
	const slack = 1.05
	share := partitions / members
	return max(1, math.Round(slack*share)) / share
}
