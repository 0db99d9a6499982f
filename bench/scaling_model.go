package main

import (
	"math"
	"time"
)

// The values of profile lan in membership/profile.go. The measurements show whether they still
// match. The others are those of memberlist.
const (
	probeEvery    = time.Second
	gossipEvery   = 200 * time.Millisecond
	gossipFanout  = 6
	packetBytes   = 1400
	pushPullLeast = 30 * time.Second
	pushPullFlat  = 32 // up to this number of members, the interval is the shortest
	suspicionMult = 4
	suspicionMax  = 6
	retransmit    = 8
	quietLeast    = 5 * time.Millisecond // from membership/member.go, up to quietFlat members
	quietFlat     = 50
)

// retransmits returns how often each node repeats a piece of news: memberlist's RetransmitMult *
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

// signsPerSecond is how many empty packets a node sends so that restarted members find their
// cluster: two in every two probe intervals (membership/candidate.go).
const signsPerSecond = 1

// quietFor returns how long a node waits for more news before it uses what it has heard, in
// seconds.
func quietFor(n float64) float64 { return quietLeast.Seconds() * max(1, n/quietFlat) }

// detection returns the mean time, in seconds, until the first node declares a dead one dead. This
// is the time until the probe, until the probe has failed, and of the suspicion.
func detection(n float64) float64 { return firstProbe(n) + probeEvery.Seconds() + suspicion(n) }

// dropping returns the mean time, in seconds, until the first node drops a dead one. Before that,
// it waits for more news.
func dropping(n float64) float64 { return detection(n) + quietFor(n) }

// mostGossip returns the largest number of bytes that a node can send in datagrams per second.
// These are full datagrams to its fanout in each interval, plus a probe and an answer that carry
// news.
func mostGossip(float64) float64 {
	return packetBytes * (gossipFanout/gossipEvery.Seconds() + 2/probeEvery.Seconds())
}

// listsOfJoin is the number of full member lists that a new node receives. Its three seeds send one
// each before it joins. The node that it joins sends two: one for the join, and one when the new
// node checks that it was admitted.
const listsOfJoin = 5.0

// The number of member lists that are sent when a process returns. Its own join takes two exchanges
// and eight lists, one of which it sends itself. Other nodes may search for the lost member after
// it is back, but before they have heard of it. Each such search takes four lists, three of them
// sent by the returned process: the node asks for the list, joins, and asks again.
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
