package outbox

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/rpc"
)

// survey is what the other nodes say about the partitions that this node looks for.
type survey struct {
	holders   map[uint64][]string    // by partition: the nodes that can hand it over
	contested map[uint64]bool        // partitions that another node looks for as well
	with      map[uint64]whereAnswer // where each partition is, according to the latest known epoch
	complete  bool                   // every known box has answered
	abandoned bool                   // some box is abandoned
	silent    []string               // the boxes that have not answered
}

// about returns what the other nodes say about one partition.
func (f *survey) about(p uint64) answers {
	return answers{holders: f.holders[p], contested: f.contested[p], complete: f.complete, abandoned: f.abandoned}
}

// ask asks every other member about the missing partitions.
func (m *partitionManager) ask(missing []uint64) *survey {
	type answer struct {
		name  string
		reply *whereReply
		err   error
	}
	var peers []string
	for _, other := range m.node.Members().Members {
		if other.Name != m.node.Name() {
			peers = append(peers, other.Name)
		}
	}
	answers := make(chan answer, len(peers))
	for _, name := range peers {
		go func() {
			reply, err := m.askOne(name, missing)
			answers <- answer{name, reply, err}
		}()
	}
	f := &survey{holders: map[uint64][]string{}, contested: map[uint64]bool{}, with: map[uint64]whereAnswer{}}
	heard := map[string]bool{m.node.Name(): true}
	var boxes []string
	for range peers {
		a := <-answers
		switch {
		case a.err == nil:
			heard[a.name] = true
			boxes = append(append(boxes, a.name), a.reply.Known...)
			f.add(a.name, m.node.Name(), a.reply)
		case rpc.CodeOf(a.err) == rpc.Unimplemented:
			heard[a.name] = true // it has no box
		default:
			boxes = append(boxes, a.name) // it may have one
		}
	}
	known, err := m.learn(m.ctx, boxes)
	for _, name := range known {
		if !heard[name] {
			f.silent = append(f.silent, name)
		}
	}
	f.complete = err == nil && len(f.silent) == 0 && !slices.ContainsFunc(peers, func(p string) bool { return !heard[p] })
	f.abandoned = m.anyAbandoned()
	return f
}

// askBatch is how many partitions one call asks about. An answer takes up to 100 bytes or so for
// each, and there may be many services with 16,384 partitions each.
const askBatch = 8192

// askOne asks a node what it knows of partitions.
func (m *partitionManager) askOne(name string, parts []uint64) (*whereReply, error) {
	all := &whereReply{}
	for {
		next := parts[:min(len(parts), askBatch)]
		req := whereRequest{From: m.node.Name(), Partitions: next}
		reply, err := whereMethod.Call(m.ctx, dispatch.IsolatedCaller{Caller: m.node}, &req, rpc.Peer(name), rpc.Timeout(askTimeout))
		if err != nil {
			return nil, err
		}
		all.Answers, all.Known = append(all.Answers, reply.Answers...), reply.Known
		if parts = parts[len(next):]; len(parts) == 0 {
			return all, nil
		}
	}
}

// add adds the answers of a node. self is the name of this one.
func (f *survey) add(name, self string, reply *whereReply) {
	for _, a := range reply.Answers {
		if a.State == whereHeld {
			a.To = name
		}
		if a.To != "" && a.To != self && a.Epoch >= f.with[a.Partition].Epoch {
			f.with[a.Partition] = a
		}
		switch a.State {
		case whereHeld, whereOffered:
			f.holders[a.Partition] = append(f.holders[a.Partition], name)
		case whereWanted:
			f.contested[a.Partition] = true
		}
	}
}

// remember stores where the partitions are, and since when each silent box has been silent.
func (m *partitionManager) remember(found *survey) {
	m.mu.Lock()
	defer m.mu.Unlock()
	silent, now := make(map[string]time.Time, len(found.silent)), time.Now()
	for _, name := range found.silent {
		silent[name] = now
		if since, ok := m.silent[name]; ok {
			silent[name] = since
		}
	}
	m.silent, m.elsewhere = silent, found.with
}

// Silence is a node with a box that does not answer. The state of some partitions may be only on
// its disk.
type Silence struct {
	Name string `json:"name"`
	// Down reports that the node is not a member. Otherwise it is a member that does not answer.
	Down  bool      `json:"down"`
	Since time.Time `json:"since"` // as seen by this node, at the earliest since its own start
}

// String describes the silence in words.
func (s Silence) String() string {
	how := "is a member and has not answered since "
	if s.Down {
		how = "is down, and has been at least since "
	}
	return s.Name + " " + how + s.Since.UTC().Format(time.RFC3339)
}

// silences returns the boxes that do not answer, sorted by name.
func (m *partitionManager) silences() []Silence {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]Silence, 0, len(m.silent))
	for name, since := range m.silent {
		list = append(list, Silence{Name: name, Down: !isMember(m.node, name), Since: since})
	}
	slices.SortFunc(list, func(x, y Silence) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

// whoHolds describes which node has the state of a partition that this node owns but does not hold,
// as far as known, and what keeps the state from arriving here.
func (m *partitionManager) whoHolds(p uint64) string {
	silences := m.silences()
	m.mu.Lock()
	answer, known := m.elsewhere[p]
	m.mu.Unlock()
	name := answer.To
	if h, _ := m.state.Where(p); h.To != "" && (!known || h.Epoch >= answer.Epoch) {
		name = h.To // this node handed it to another one, or is doing so
		if h.State == statestore.Offered {
			return fmt.Sprintf("it is on its way to %s%s", name, standing(name, silences))
		}
	}
	switch {
	case name != "":
		return fmt.Sprintf("it is with %s%s", name, standing(name, silences))
	case len(silences) == 0:
		return "it is on its way here, or another node looks for it as well"
	case len(silences) == 1:
		return fmt.Sprintf("no other node has it, so it can only be with %s%s", silences[0].Name, standing(silences[0].Name, silences))
	}
	names := make([]string, len(silences))
	for i, s := range silences {
		names[i] = s.String()
	}
	return "it may be with one of those who do not answer: " + strings.Join(names, ", ")
}

// standing returns a clause that says since when a node has not answered, or "" if it answers.
func standing(name string, silences []Silence) string {
	for _, s := range silences {
		if s.Name == name {
			return ", which " + strings.TrimPrefix(s.String(), name+" ")
		}
	}
	return ""
}

// waiting returns how many partitions this node owns but does not hold, and the silent boxes that
// may hold them.
func (m *partitionManager) waiting() (partitions int, silent []Silence) {
	m.mu.Lock()
	partitions = len(m.wanted)
	m.mu.Unlock()
	if partitions == 0 {
		return 0, nil
	}
	return partitions, m.silences()
}
