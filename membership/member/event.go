package member

// EventType says what has happened to a member. Package membership documents the values.
type EventType string

const (
	Joined    EventType = "joined"
	Removed   EventType = "removed"
	Restarted EventType = "restarted"
	Updated   EventType = "updated"
)

// Event is one difference between two snapshots.
type Event struct {
	Type   EventType
	Member Info // as it was last seen
}

// EventsSince returns at most one event for each member, in the order of their names. If old is nil, all have joined.
func (s *Snapshot) EventsSince(old *Snapshot) (events []Event) {
	if old == nil {
		old = new(Snapshot)
	}
	Diff(old.Members, s.Members, func(was, now *Info) {
		switch {
		case was == nil:
			events = append(events, Event{Joined, *now})
		case now == nil:
			events = append(events, Event{Removed, *was})
		case was.Boot != now.Boot:
			events = append(events, Event{Restarted, *now})
		case was.Labels != now.Labels || was.State != now.State || was.Weight != now.Weight:
			events = append(events, Event{Updated, *now})
		}
	})
	return events
}
