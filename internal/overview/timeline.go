package overview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/admin"
)

const (
	// maxEvents is how many events a Survey remembers.
	maxEvents = 300
	// together is how far apart two nodes may notice the same. A crash takes that long to get
	// around in a large mesh.
	together = time.Minute
	// eventJoined is the kind of the only event that no node has to notice: the boot id of a
	// process says when it was started.
	eventJoined = "joined"
)

// timeline merges what the members have noticed.
//
// Invariant: latest has the last event of list about each subject.
type timeline struct {
	version uint64
	list    []*seen // the oldest first
	latest  map[string]*seen
}

// seen is an event and who has noticed it.
type seen struct {
	Event
	subject string
	by      map[string]bool
}

func newTimeline() timeline { return timeline{latest: map[string]*seen{}} }

// add adds the events of a reply.
func (t *timeline) add(r *admin.ActivityReply) {
	for _, e := range r.Events {
		subject, alone := subjectOf(r, &e)
		s := t.latest[subject]
		if s == nil || !alone && s.At.Sub(e.At).Abs() > together {
			s = t.insert(subject, Event{
				ID: fmt.Sprintf("%s@%d", subject, e.At.UnixMilli()), At: e.At, Kind: e.Kind, Member: e.Member, Change: e.Change, By: r.Node,
			})
		}
		if s == nil {
			continue
		}
		if e.At.Before(s.At) {
			s.At, s.By = e.At, r.Node
		}
		if e.Change != nil && s.Change != nil && e.Change.At.After(s.Change.At) {
			s.Change = e.Change
		}
		s.by[r.Node] = true
		if s.Count != e.Count || s.Seen != len(s.by) {
			t.version++
			s.Count, s.Conflicts, s.Seen, s.Version = e.Count, e.Conflicts, len(s.by), t.version
		}
	}
}

// subjectOf returns what an event is about. Events of several nodes about the same are one. alone
// means that only this node can tell of it.
func subjectOf(r *admin.ActivityReply, e *admin.Event) (subject string, alone bool) {
	switch {
	case e.Kind == admin.EventTakeover || e.Kind == admin.EventMerged:
		return fmt.Sprintf("%s/%s/%s/%d", e.Kind, r.Node, r.Boot, e.ID), true
	case e.Change != nil && e.Change.Services == nil:
		return strings.Join([]string{e.Kind, e.Change.Old, e.Change.New}, "/"), false
	case e.Change != nil: // a service starts on one member after the other; what counts is the outcome
		return strings.Join(append([]string{e.Kind}, e.Change.Services...), "/"), false
	}
	return strings.Join([]string{e.Kind, e.Member, e.Boot}, "/"), false
}

// joined adds the start of each member's process.
func (t *timeline) joined(m *Mesh) {
	for i := range m.Members {
		member := &m.Members[i]
		subject := strings.Join([]string{eventJoined, member.Name, member.Boot}, "/")
		if t.latest[subject] != nil {
			continue
		}
		at := m.At.Add(-time.Duration(member.AgeSeconds * float64(time.Second))).Truncate(time.Millisecond)
		t.insert(subject, Event{ID: subject, At: at, Kind: eventJoined, Member: member.Name, Seen: 1})
	}
}

// insert adds an event at its place. It returns nil if the timeline is full of later ones.
func (t *timeline) insert(subject string, e Event) *seen {
	at, _ := slices.BinarySearchFunc(t.list, e.At, func(s *seen, at time.Time) int { return s.At.Compare(at) })
	if len(t.list) >= maxEvents {
		if at == 0 {
			return nil
		}
		oldest := t.list[0]
		t.list = slices.Delete(t.list, 0, 1)
		if t.latest[oldest.subject] == oldest {
			delete(t.latest, oldest.subject)
		}
		at--
	}
	t.version++
	e.Version = t.version
	s := &seen{Event: e, subject: subject, by: make(map[string]bool)}
	t.list = slices.Insert(t.list, at, s)
	t.latest[subject] = s
	return s
}

// sorted returns the events, the oldest first.
func (t *timeline) sorted() []Event {
	list := make([]Event, len(t.list))
	for i, s := range t.list {
		list[i] = s.Event
	}
	slices.SortStableFunc(list, func(x, y Event) int { return x.At.Compare(y.At) })
	return list
}
