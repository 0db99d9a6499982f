package engine

import (
	"cmp"
	"fmt"
	"slices"

	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
)

// replay returns a machine whose events are those of a journal, and the journal's patches.
func replay(journal []wf.Entry) (m *machine, patches []string) {
	m = &machine{seed: journal[0].ID, entries: len(journal), recorded: map[wf.Op]*operation{}}
	var effective []wf.Entry
	for _, e := range journal {
		m.size += sizeOf(e.Value, e.Error)
		switch e.Type {
		case wf.EntryPatch:
			patches = append(patches, e.ID)
		case wf.EntryEnd:
		case wf.EntryRetry:
			effective = withoutFinalFailures(effective)
		default:
			effective = append(effective, e)
		}
	}
	for i, e := range effective {
		if e.Type == wf.EntryStart || e.Type == wf.EntryResult {
			m.events = append(m.events, Event{Op: e.Op, Value: e.Value, Error: e.Error, Time: e.Time, Replay: i < len(effective)-1})
		}
		if e.Op != "" {
			m.recorded[e.Op] = cmp.Or(m.recorded[e.Op], new(operation))
			m.recorded[e.Op].apply(&e)
		}
	}
	return m, patches
}

// withoutFinalFailures removes the operations that a retry of the run repeats: the failed ones after which no other
// began. After an earlier failure the function may have compensated, so that one stays.
func withoutFinalFailures(journal []wf.Entry) []wf.Entry {
	repeated, began := map[wf.Op]bool{}, int64(-1) // began is the latest start of an attempt that ended after e
	for _, e := range slices.Backward(journal) {
		kind := e.Op.Type()
		if e.Type == wf.EntryWait || kind != wf.OpStep && kind != wf.OpCall || e.Time <= began || e.Error != nil && e.Error.Canceled {
			break
		}
		if e.Type == wf.EntryResult && e.Error != nil && !e.Error.Applied {
			repeated[e.Op] = true
		}
		began = max(began, e.Began)
	}
	return slices.DeleteFunc(journal, func(e wf.Entry) bool { return repeated[e.Op] })
}

const mismatch = "the code does not match the journal: %s; undo the change, or guard it with patched"

// checkReplay returns an error unless the function has begun every operation of the journal, in time for its result.
func (m *machine) checkReplay(p *Progress) error {
	var missing wf.Op
	for op := range m.recorded {
		missing = min(cmp.Or(missing, op), op)
	}
	if p.Consumed < len(m.events) {
		missing = cmp.Or(m.events[p.Consumed].Op, wf.EntryStart)
	}
	switch {
	case missing == "":
		return nil
	case p.End != nil && p.End.Error != nil:
		return fmt.Errorf(mismatch, fmt.Sprintf("it has %s, but the function fails with %.256q", missing, p.End.Error.Detail))
	case p.End != nil || len(p.Commands) == 0:
		return fmt.Errorf(mismatch, fmt.Sprintf("it has %s, but the function returns", missing))
	}
	return fmt.Errorf(mismatch, fmt.Sprintf("it has %s, but the function waits for %s", missing, p.Commands[len(p.Commands)-1].Op))
}
