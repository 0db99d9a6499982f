package outbox

import (
	"fmt"
	"time"
)

// Counts are the counters of a box since it was opened.
type Counts struct {
	Enqueued    uint64 `json:"enqueued"`    // calls accepted
	Done        uint64 `json:"done"`        // calls that were executed
	Dead        uint64 `json:"dead"`        // calls that became dead letters
	Checkpoints uint64 `json:"checkpoints"` // checkpoints made

	Executed   uint64 `json:"executed"`    // calls executed here, including ordinary calls of Handle's methods
	Duplicates uint64 `json:"duplicates"`  // deliveries of calls already executed
	BadHeaders uint64 `json:"bad_headers"` // calls whose durable-call metadata could not be read
	Poisonous  uint64 `json:"poisonous"`   // calls not made, or refused here, because too many processes died executing them
	NotHeld    uint64 `json:"not_held"`    // deliveries refused because the partition's state had not arrived yet

	Fetched       uint64 `json:"fetched"`        // partitions fetched from other nodes
	OrphansServed uint64 `json:"orphans_served"` // partitions served although a missing node may hold them
	Relinquished  uint64 `json:"relinquished"`   // partitions given up because another node had claimed them in the meantime
	Refused       uint64 `json:"refused"`        // calls of handlers that can never be accepted, such as one with the ID of another call
}

// Status is the current state of a box.
type Status struct {
	Dir        string    `json:"dir"`
	Pending    int       `json:"pending"`
	Blocked    int       `json:"blocked,omitempty"` // pending calls that wait for another call of their key
	Failing    int       `json:"failing,omitempty"` // other pending calls whose latest attempt failed
	Later      int       `json:"later,omitempty"`   // calls that are not due yet; Pending does not count them
	Done       int       `json:"done"`              // retained results
	Dead       int       `json:"dead"`
	Oldest     time.Time `json:"oldest,omitzero"` // when the first pending call that is due was enqueued
	LogBytes   int64     `json:"log_bytes"`
	Position   string    `json:"position"`          // the end of the log
	Checkpoint uint64    `json:"checkpoint"`        // number of the newest; 0: none
	Holds      int       `json:"holds"`             // partitions held; -1: unknown, because the box is open read-only
	Waiting    int       `json:"waiting,omitempty"` // partitions owned but not held
	Silent     []Silence `json:"silent,omitempty"`  // nodes that may hold them and do not answer
	Broken     string    `json:"broken,omitempty"`  // why no more calls are accepted
	Counts     Counts    `json:"counts"`
}

// Status returns the current state of the box.
func (b *Box) Status() Status {
	s := b.sender.status()
	if s.Holds = -1; b.receiver != nil {
		s.Holds = b.receiver.state.Stats().Held
	}
	if m := b.partitions.Load(); m != nil {
		s.Waiting, s.Silent = m.waiting()
	}
	return s
}

// status returns what the sender knows of the state of the box.
func (s *sender) status() Status {
	log := s.log.Stats()
	s.mu.Lock()
	defer s.mu.Unlock()
	later := len(s.schedule.later.waits)
	now := Status{Dir: s.dir, Pending: s.schedule.pending - later, Later: later, LogBytes: log.Bytes, Position: fmt.Sprint(log.End), Checkpoint: log.Checkpoint}
	s.count(func(c *Counts) { now.Counts = *c })
	if s.broken != nil {
		now.Broken = s.broken.Error()
	}
	oldest := int64(0)
	for _, e := range s.index {
		switch e.status {
		case pending:
			if s.isLaterLocked(e) {
				continue
			}
			if s.schedule.queues[e.key].calls[0] != e {
				now.Blocked++
			} else if e.lastErr != "" {
				now.Failing++
			}
			if oldest == 0 || e.enqueued < oldest {
				oldest = e.enqueued
			}
		case done:
			now.Done++
		case dead:
			now.Dead++
		}
	}
	if oldest != 0 {
		now.Oldest = time.UnixMilli(oldest)
	}
	return now
}
