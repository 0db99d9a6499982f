// Package loss finds out whether this member's own network loses packets. It is pure; package gossip supplies the
// ticks and sends the datagrams.
//
// A member is idle until one of gossip's probes goes unanswered. It then measures in periods:
//
//  1. It sends 32 probes to each of a few peers, and waits for late answers.
//  2. A link is lossy if the answers have several gaps. A cut, a crash or a pause leaves only one gap, however long it is.
//  3. If most links were lossy, the member keeps measuring, and asks the peers for reports. Each peer then measures too,
//     and reports whether its other links are clean. Reports travel in the UDP answers, because TCP could stall.
//  4. After lossyPeriods in a row, the member concludes that its own network is at fault, if the peers on the lossy
//     links report that their other links are clean. An uplink that those peers share looks the same.
//  5. The member withdraws that verdict after cleanPeriods in a row in which its links are clean, or those of its peers are lossy too.
//     It also does so after silentPeriods without any answer.
package loss

import (
	"math/bits"
	"slices"
	"time"
)

const (
	// TickInterval is the time between two probes to one peer.
	TickInterval = 100 * time.Millisecond
	// MaxPeers is how many peers a period probes.
	MaxPeers = 5
	// MinPeers must report, so that one bad link is never enough.
	MinPeers = 2

	probesPerPeriod = 32
	// An answer is late after lateTicks. Packets that are dropped from so long a queue show an overload, not a bad network.
	lateTicks = 8
	// TicksPerPeriod is the length of a period.
	TicksPerPeriod = probesPerPeriod + lateTicks

	// A loss of 30 % leaves 7 gaps on average, and 10 % leaves 3.
	minLossyGaps = 3
	maxCleanGaps = 1

	// reportPeriods must all be clean, so that a report covers a whole period of the member that asks.
	reportPeriods = 2
	// lossyPeriods exceeds reportPeriods. If all members start to lose packets, the old clean reports thus expire before any verdict.
	lossyPeriods = 4
	cleanPeriods = 4
	// silentPeriods without any answer end a verdict, so that a member without peers stops measuring.
	silentPeriods = 45
	// minPercentChange keeps the noise of the measurement out of gossip.
	minPercentChange = 15
)

// link is what one period has measured of the way to a peer and back.
type link struct {
	peer     string
	answered uint32 // a bit for each probe
	isLate   bool
	report   Report // the latest
}

// gaps counts the runs of lost probes.
func (l link) gaps() int {
	lost := ^l.answered
	return bits.OnesCount32(lost &^ (lost << 1))
}

func (l link) isLossy() bool { return l.gaps() >= minLossyGaps && !l.isLate }

func (l link) isClean() bool { return l.gaps() <= maxCleanGaps }

// Detector judges one member. The zero value is idle. It is not safe for concurrent use.
//
// Invariant: percent leaves 0 only on reports from MinPeers. A peer that answers nothing is no evidence either way.
type Detector struct {
	// The current period:
	period    uint32
	ticks     int
	links     []link
	isStalled bool // this process has missed a tick
	isAsked   bool // a peer wants a report

	history      [][]link // the latest periods of this measurement, without silent peers
	lossyStreak  int
	cleanStreak  int // periods in which this member's network was no worse than that of its peers
	silentStreak int
	percent      int
}

// Percent returns how many of its probes this member loses by its own fault, or 0 if it does not blame itself.
func (d *Detector) Percent() int { return d.percent }

// LossyPeers returns the peers whose links have lost any probe in the latest period, sorted.
func (d *Detector) LossyPeers() (peers []string) {
	if len(d.history) > 0 {
		for _, l := range d.history[len(d.history)-1] {
			if l.gaps() > 0 {
				peers = append(peers, l.peer)
			}
		}
	}
	slices.Sort(peers)
	return peers
}

// Begin starts a period. It keeps the peers that have answered in the previous one, whose reports may be under way,
// and adds the first candidates.
func (d *Detector) Begin(candidates []string) (peers []string) {
	if len(d.history) > 0 {
		for _, l := range d.history[len(d.history)-1] {
			peers = append(peers, l.peer)
		}
	}
	for _, name := range candidates {
		if len(peers) < MaxPeers && !slices.Contains(peers, name) {
			peers = append(peers, name)
		}
	}
	d.period++
	d.ticks = 0
	d.isStalled = false
	d.isAsked = false
	for _, name := range peers {
		d.links = append(d.links, link{peer: name})
	}
	return peers
}

// Tick returns the probe to send to each peer, if one is due. elapsed is the time since the previous tick.
func (d *Detector) Tick(elapsed time.Duration) (probe Message, isDue bool) {
	const maxElapsed = 4 * TickInterval
	d.isStalled = d.isStalled || elapsed > maxElapsed
	probe = Message{Type: Probe, Period: d.period, Index: uint8(d.ticks)}
	if d.lossyStreak > 0 || d.percent > 0 {
		probe.Type = ProbeForReport
	}
	d.ticks++
	return probe, d.ticks <= probesPerPeriod
}

// Answer returns the answer to a peer's probe. After a ProbeForReport, an idle member must begin a period.
func (d *Detector) Answer(probe Message) Message {
	d.isAsked = d.isAsked || probe.Type == ProbeForReport
	return Message{Type: Answer, Period: probe.Period, Index: probe.Index, Report: d.reportWithout(probe.From)}
}

// reportWithout describes the links to all peers but one. Three quarters of the links must be clean, because other members may have a bad network too.
func (d *Detector) reportWithout(asker string) Report {
	if len(d.history) < reportPeriods {
		return NoReport
	}
	for _, links := range d.history {
		others := filter(links, func(l link) bool { return l.peer != asker })
		if len(others) == 0 {
			return NoReport
		}
		if 4*len(filter(others, link.isClean)) < 3*len(others) {
			return LossyLinks
		}
	}
	return CleanLinks
}

// Record applies a peer's answer. It ignores one that matches no probe of this period.
func (d *Detector) Record(answer Message) {
	i := slices.IndexFunc(d.links, func(l link) bool { return l.peer == answer.From })
	age := d.ticks - int(answer.Index)
	if i < 0 || answer.Period != d.period || age <= 0 {
		return
	}
	l := &d.links[i]
	l.answered |= 1 << answer.Index
	l.isLate = l.isLate || age > lateTicks
	l.report = answer.Report
}

// End judges the period, and reports whether another one must follow at once.
func (d *Detector) End() (goesOn bool) {
	links := filter(d.links, func(l link) bool { return l.answered != 0 })
	d.links = nil
	d.history = append(d.history, links)
	d.history = d.history[max(len(d.history)-reportPeriods, 0):]

	lossy := filter(links, link.isLossy)
	d.lossyStreak = extend(d.lossyStreak, len(lossy) >= MinPeers && 2*len(lossy) > len(links) && !d.isStalled)
	d.silentStreak = extend(d.silentStreak, len(links) == 0)
	isClean := len(links) > 0 && 2*len(filter(links, link.isClean)) >= len(links)
	peersLoseToo := 2*len(filter(links, func(l link) bool { return l.report == LossyLinks })) > len(links)
	d.cleanStreak = extend(d.cleanStreak, isClean || peersLoseToo)
	switch {
	case d.cleanStreak >= cleanPeriods, d.silentStreak >= silentPeriods:
		d.percent = 0
	case d.lossyStreak < lossyPeriods:
	case d.percent == 0 && peersAreClean(lossy):
		d.percent = percentLost(lossy)
	case d.percent > 0:
		if now := percentLost(lossy); max(now-d.percent, d.percent-now) >= minPercentChange {
			d.percent = now
		}
	}
	if goesOn = d.lossyStreak > 0 || d.percent > 0 || d.isAsked; !goesOn {
		d.history = nil
	}
	return goesOn
}

func peersAreClean(links []link) bool {
	reports := map[Report]int{}
	for _, l := range links {
		reports[l.report]++
	}
	return reports[CleanLinks] >= MinPeers && reports[CleanLinks] > 2*reports[LossyLinks]
}

func percentLost(links []link) int {
	lost := 0
	for _, l := range links {
		lost += bits.OnesCount32(^l.answered)
	}
	return 100 * lost / (probesPerPeriod * len(links))
}

func extend(streak int, continues bool) int {
	if !continues {
		return 0
	}
	return streak + 1
}

func filter(links []link, keep func(link) bool) []link {
	return slices.DeleteFunc(slices.Clone(links), func(l link) bool { return !keep(l) })
}
