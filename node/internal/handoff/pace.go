package handoff

import (
	"fmt"
	"math"
	"time"
)

// drainPace measures the exports of a drain, so that its error can say how much time was missing. Driver.mu guards it.
type drainPace struct {
	began    time.Time
	sizes    map[uint32]int // of the latest export of each partition, in bytes; nil before a drain
	sent     int            // bytes, including those that were sent again
	lastSent time.Time
}

func (p *drainPace) noteExport(partition uint32, bytes int) {
	if p.sizes != nil {
		p.sizes[partition] = bytes
	}
}

func (p *drainPace) noteSent(bytes int) {
	p.sent += bytes
	p.lastSent = time.Now()
}

// describe estimates the state of the partitions that are left, and the drain timeout that it would have needed. declared
// has the results of State.Size, if any. stopBegan is when the drain timeout started.
func (p *drainPace) describe(left []uint32, declared map[uint32]int, stopBegan time.Time) string {
	exported := 0
	for _, size := range p.sizes {
		exported += size
	}
	leftBytes := 0
	unexported := 0
	for _, partition := range left {
		size, isExported := p.sizes[partition]
		if !isExported {
			if size = declared[partition]; len(declared) == 0 {
				size = exported / max(len(p.sizes), 1)
			}
			unexported += size
		}
		leftBytes += size
	}
	text := fmt.Sprintf("%d partitions were left", len(left))
	if leftBytes > 0 {
		text = fmt.Sprintf("about %s in %s", megabytes(leftBytes), text)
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

func megabytes(bytes int) string {
	if bytes < 1e6 {
		return fmt.Sprintf("%d KB", (bytes+999)/1e3)
	}
	return fmt.Sprintf("%.0f MB", float64(bytes)/1e6)
}
