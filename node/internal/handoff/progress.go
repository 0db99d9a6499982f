package handoff

import (
	"fmt"
	"math"
	"time"
)

// drainProgress measures the exports of a drain, so that its error can say how much time was missing. Driver.mu guards it.
type drainProgress struct {
	began    time.Time
	exports  map[uint32]*stateWriter // the latest export of each partition; nil before a drain
	declared map[uint32]int          // the results of State.Size; may be empty
	sent     int                     // bytes, including those that were sent again
	lastSent time.Time
}

func (p *drainProgress) noteExport(partition uint32, state *stateWriter) {
	if p.exports != nil {
		p.exports[partition] = state
	}
}

func (p *drainProgress) noteSent(bytes int) {
	p.sent += bytes
	p.lastSent = time.Now()
}

// estimate returns the bytes in the partitions that are left, and the bytes that were still to be sent. running is the
// number of exports that have not returned.
func (p *drainProgress) estimate(left []uint32) (leftBytes, unsent, running int) {
	exported := 0
	for _, state := range p.exports {
		size, isDone := state.progress()
		if isDone {
			exported += size
		} else {
			running++
		}
	}
	unsent = max(exported-p.sent, 0)
	for _, partition := range left {
		size, isDone := 0, false
		if state := p.exports[partition]; state != nil {
			size, isDone = state.progress()
		}
		if !isDone {
			expected := p.declared[partition]
			if len(p.declared) == 0 {
				expected = exported / max(len(p.exports)-running, 1)
			}
			size = max(size, expected)
			unsent += size
		}
		leftBytes += size
	}
	return leftBytes, unsent, running
}

// describe says how much state was left, and which drain timeout it would have needed. stopBegan is when the drain
// timeout started.
func (p *drainProgress) describe(left []uint32, stopBegan time.Time) string {
	leftBytes, unsent, running := p.estimate(left)
	text := fmt.Sprintf("%d partitions were left", len(left))
	if leftBytes > 0 {
		text = fmt.Sprintf("about %s in %s", formatBytes(leftBytes), text)
	}
	elapsed := time.Since(p.began)
	if isStuck := p.sent == 0 || time.Since(p.lastSent) > elapsed/2; isStuck {
		if running > 0 {
			return text + "; a partition is sent when its Export returns, and one was still running, so the time that it needs is unknown"
		}
		return text + ", and the transfer was not progressing"
	}
	const margin = 1.25 // for a pace that varies. One more second is for the last import.
	needed := time.Since(stopBegan).Seconds() + elapsed.Seconds()*float64(unsent)/float64(p.sent)
	return fmt.Sprintf("%s; at this pace, a drain timeout of %v would have sufficed", text, time.Duration(math.Ceil(margin*needed)+1)*time.Second)
}

func formatBytes(bytes int) string {
	if bytes < 1e6 {
		return fmt.Sprintf("%d KB", (bytes+999)/1e3)
	}
	return fmt.Sprintf("%.0f MB", float64(bytes)/1e6)
}
