package handoff

import (
	"fmt"
	"math"
	"time"
)

// drainProgress measures the exports of a drain, so that its error can say how much time was missing. Driver.mu guards it.
type drainProgress struct {
	began    time.Time
	exported map[uint32]int // bytes of the latest export of each partition; nil before a drain
	declared map[uint32]int // the results of State.Size; may be empty
	sent     int            // bytes, including those that were sent again
	lastSent time.Time
}

func (p *drainProgress) noteExport(partition uint32, bytes int) {
	if p.exported != nil {
		p.exported[partition] = bytes
	}
}

func (p *drainProgress) noteSent(bytes int) {
	p.sent += bytes
	p.lastSent = time.Now()
}

// describe estimates the state of the partitions that are left, and the drain timeout that it would have needed.
// stopBegan is when the drain timeout started.
func (p *drainProgress) describe(left []uint32, stopBegan time.Time) string {
	exported := 0
	for _, size := range p.exported {
		exported += size
	}
	leftBytes := 0
	unexported := 0
	for _, partition := range left {
		size, isExported := p.exported[partition]
		if !isExported {
			size = p.declared[partition]
			if len(p.declared) == 0 {
				size = exported / max(len(p.exported), 1)
			}
			unexported += size
		}
		leftBytes += size
	}
	text := fmt.Sprintf("%d partitions were left", len(left))
	if leftBytes > 0 {
		text = fmt.Sprintf("about %s in %s", formatBytes(leftBytes), text)
	}
	elapsed := time.Since(p.began)
	if isStuck := p.sent == 0 || time.Since(p.lastSent) > elapsed/2; isStuck {
		return text + ", and the transfer was not progressing"
	}
	const margin = 1.25 // for imports, and for a pace that varies
	unsent := unexported + max(exported-p.sent, 0)
	needed := time.Since(stopBegan).Seconds() + elapsed.Seconds()*float64(unsent)/float64(p.sent)
	return fmt.Sprintf("%s; at this pace, a drain timeout of %v would have sufficed", text, time.Duration(math.Ceil(margin*needed))*time.Second)
}

func formatBytes(bytes int) string {
	if bytes < 1e6 {
		return fmt.Sprintf("%d KB", (bytes+999)/1e3)
	}
	return fmt.Sprintf("%.0f MB", float64(bytes)/1e6)
}
