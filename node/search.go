package node

import (
	"maps"
	"slices"
	"sync"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
)

const maxClaimHops = 8 // pointers that are followed in a row

// search finds out who last served the partitions that this node has just gained.
//
// Invariant: open holds the partitions that are not found yet. Each one that was found has a record
// here.
type search struct {
	keyspace *keyspace
	v        *view
	open     []*wanted       // ascending
	silent   map[string]bool // peers that did not answer
	plain    map[string]bool // peers without ownership hooks
	final    bool            // the time is up
	coming   bool            // in this round, a peer has said that state is still on its way to it
}

// wanted is one partition that is searched for.
type wanted struct {
	partition uint32
	ask       string // the node to ask next; empty: all nodes
	hops      int
	via       termedAnswer // the answer that pointed to the node to ask, if there was one
	early     termedAnswer // the holder by this node's record, if the news of that node comes late
	guess     string       // the owner by the table before
	ended     chainEnd     // the last known node of the chain, if it has ended
	seen      chainEnd     // the latest owner, by some table, that other nodes saw end
	confirmed uint64       // the highest term that some node has confirmed to a peer
}

// chainEnd is a node that has ended. The zero value means none.
type chainEnd struct {
	process
	fate Fate
	term uint64
}

// later replaces e if the given end is later.
func (e *chainEnd) later(last process, fate Fate, term uint64) {
	if e.process == (process{}) || term > e.term {
		*e = chainEnd{last, fate, term}
	}
}

// begin decides whom to ask first. That is the node that this one has passed the partition on to,
// or else the owner by the table before.
func (s *search) begin(before *router.Table, gained []uint32) {
	h, self := &s.keyspace.chain, s.keyspace.cfg.Name
	if before == nil || before.Len() == 0 {
		others := slices.DeleteFunc(s.keyspace.tableIn(s.v).Members(), func(m router.Member) bool { return m.Name == self })
		before, _ = s.keyspace.tableIn(s.v).With(others)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range gained {
		r, known := h.records[p]
		switch {
		case known && r.to == process{}:
			continue
		case known && !r.taken && !s.v.lives(r.to): // that node never had it
			h.records[p] = r.takenBack()
			continue
		}
		w := &wanted{partition: p, guess: before.Owner(p)}
		if w.guess == self {
			w.guess = ""
		}
		if _, live := s.v.peers[w.guess]; live {
			w.ask = w.guess
		}
		to := termedAnswer{claimAnswer{state: ClaimGone, node: r.to, fate: FateCrashed, taken: true}, r.toTerm}
		switch {
		case known && r.early && !s.keyspace.departed.heard(s.v, r.to):
			w.early, w.ask = to, ""
		case known:
			s.follow(w, to)
		}
		s.open = append(s.open, w)
	}
}

// follow makes the node that a partition was passed on to the next one to ask, or records that it
// has ended. It returns false if the node that passed the partition on must be asked again. That
// happens if the next node may have ended before it had the partition and the former one has yet to
// notice, or if this node does not know the next one yet.
func (s *search) follow(w *wanted, to termedAnswer) bool {
	switch ended, heard := s.ended(to); {
	case ended && to.taken:
		s.pass(w, to)
		w.ask = ""
	case ended || !heard:
		return false
	case w.hops >= maxClaimHops:
		w.ask = ""
		return false // the pointers form a circle until some table changes
	default:
		w.ask, w.via = to.node.name, to
		w.hops++
	}
	return true
}

// ended reports whether the node that a partition was passed on to has ended or does not answer. If
// not, heard reports whether this node knows of it, because news may come late.
func (s *search) ended(to termedAnswer) (ended, heard bool) {
	v := s.keyspace.view.Load()
	switch {
	case s.silent[to.node.name]:
		return true, true
	case v.lives(to.node):
		return false, true
	}
	_, known := s.keyspace.departed.end(v, to.node)
	return known || to.fate != FateMoved, known
}

// pass records that the node that a partition was passed on to has ended.
func (s *search) pass(w *wanted, to termedAnswer) {
	v := s.keyspace.view.Load()
	fate, known := s.keyspace.departed.end(v, to.node)
	switch {
	case !known && !s.silent[to.node.name]: // it ended before this node started
		fate = to.fate
	case fate == FateMoved: // it does not answer, and nobody has noticed yet
		fate = v.silentFate(to.node.name)
	}
	w.ended.later(to.node, fate, to.term)
}

// silentFate returns the fate to report for a member that does not answer.
func (v *view) silentFate(name string) Fate {
	if m, live := v.members.Find(name); live && m.State == membership.StateDraining {
		return FateLeft
	}
	return FateCrashed
}

// round asks each node once, and reports whether that made progress.
func (s *search) round() (progress bool) {
	groups := make(map[string][]*wanted)
	for _, w := range s.open {
		groups[w.ask] = append(groups[w.ask], w)
	}
	names := slices.Sorted(maps.Keys(groups))
	answers := make([]*claimAnswers, len(names))
	var asking sync.WaitGroup
	for i, name := range names {
		if name != "" {
			s.keyspace.chain.ask(partitionsOf(groups[name]), true)
			asking.Go(func() { answers[i] = s.ask(name, groups[name], true) })
		}
	}
	asking.Wait()
	for i, name := range names {
		if name != "" {
			progress = s.heard(groups[name], answers[i]) || progress
			s.keyspace.chain.ask(partitionsOf(groups[name]), false)
		}
	}
	if everybody := groups[""]; len(everybody) > 0 {
		progress = s.askEverybody(everybody) || progress
	}
	s.forgetFound()
	return progress
}

// forgetFound removes from open what has a record here.
func (s *search) forgetFound() {
	s.open = slices.DeleteFunc(s.open, func(w *wanted) bool { return s.keyspace.chain.here(w.partition) })
}

// askEverybody asks all peers about partitions for which no node to ask is known, and decides whom
// to ask next.
func (s *search) askEverybody(ws []*wanted) (progress bool) {
	var names []string
	for _, name := range s.keyspace.view.Load().provenNames() {
		if name != s.keyspace.cfg.Name && !s.silent[name] && !s.plain[name] {
			names = append(names, name)
		}
	}
	answers := make([]*claimAnswers, len(names))
	var asking sync.WaitGroup
	for i, name := range names {
		asking.Go(func() { answers[i] = s.ask(name, ws, false) })
	}
	asking.Wait()
	for _, a := range answers {
		s.note(a)
	}
	for _, w := range ws {
		progress = s.decide(w, answers) || progress
	}
	return progress
}

// decide follows the latest answer about a partition, or concludes that its chain has ended. It
// reports whether it could do either.
func (s *search) decide(w *wanted, answers []*claimAnswers) bool {
	var best termedAnswer
	var ask string
	contested := s.expects(w, answers)
	for _, a := range answers {
		w.saw(a)
		answer, ok := a.by[w.partition]
		if !ok {
			continue
		}
		if answer.taken {
			w.confirmed = max(w.confirmed, answer.term)
		}
		next := a.peer
		switch {
		case answer.state == ClaimGone && s.over(w, answer):
			contested = contested || !answer.taken
			continue
		case answer.state == ClaimGone:
			next = answer.node.name
			if heard, behind := heardOf(answers, next, w.partition, answer.term); heard {
				contested = contested || behind && !answer.taken // on its way, or lost on it
				continue                                         // its own answer counts more
			}
			if !s.keyspace.view.Load().lives(answer.node) { // that node's news comes late
				contested = true
				continue
			}
		case answer.state == ClaimBusy:
			contested = true // it may be about to have the partition, however old its term is
			if answer.term == 0 {
				continue
			}
		}
		if ask == "" || answer.term > best.term {
			best, ask = answer, next
		}
	}
	switch {
	case ask != "" && best.term >= max(w.ended.term, w.early.term):
		w.ask = ask
		return best.state != ClaimBusy
	case contested && !s.final:
		return false
	}
	s.conclude(w)
	return true
}

// expects reports whether this node still has to hear of the node that has the partition by its own
// record, or of its end. Once the time is up, that node counts as ended.
func (s *search) expects(w *wanted, answers []*claimAnswers) bool {
	name := w.early.node.name
	if answered, _ := heardOf(answers, name, w.partition, w.early.term); name == "" || answered {
		return false
	}
	v := s.keyspace.view.Load()
	ended := s.keyspace.departed.heard(v, w.early.node) && !v.lives(w.early.node)
	if !ended && !s.silent[name] && !s.final {
		return true
	}
	s.pass(w, w.early)
	return false
}

// over reports whether the node that a partition was passed on to has ended. If that node had the
// partition, over records its end. If not, the former one has yet to notice.
func (s *search) over(w *wanted, to termedAnswer) bool {
	ended, _ := s.ended(to)
	if ended && to.taken {
		s.pass(w, to)
	}
	return ended
}

// heardOf reports whether a peer has answered, and whether it knows nothing of the partition since
// the given term.
func heardOf(answers []*claimAnswers, name string, p uint32, term uint64) (answered, behind bool) {
	for _, a := range answers {
		if a.peer == name && a.err == nil {
			answer, knows := a.by[p]
			return true, !knows || answer.term < term
		}
	}
	return false, false
}

// conclude records that no other node has a partition, unless the table has changed. Nodes that
// asked this one since the change were told that it has nothing.
func (s *search) conclude(w *wanted) {
	if w.ask == "" && s.keyspace.chain.takeBack(s.keyspace, s.v, w.partition, max(w.ended.term, w.confirmed)) {
		return
	}
	last := w.ended
	if a, at, ok := s.keyspace.departed.owner(s.v, s.keyspace.id, w.partition); ok {
		w.seen.later(a.node, a.fate, at)
	}
	if last == (chainEnd{}) && !s.silent[w.guess] {
		last = w.seen // the guessed node may never have had it
	}
	r := record{term: nextTerm(last.term)}
	v := s.keyspace.view.Load()
	guess := v.peers[w.guess]
	switch {
	case w.ask != "":
		r.from, r.fate = process{name: w.ask}, FateMoved
		if p := v.peers[w.ask]; p != nil {
			r.from.boot = p.boot
		}
	case last != chainEnd{}:
		r.from, r.fate = last.process, last.fate
	case guess != nil && s.silent[w.guess]:
		r.from, r.fate = process{w.guess, guess.boot}, v.silentFate(w.guess)
	case w.guess != "" && guess == nil:
		r.from, r.fate = process{name: w.guess}, s.keyspace.departed.fate(v, w.guess)
	case s.plain[w.guess]:
		r.from, r.fate = process{w.guess, guess.boot}, FateMoved
	}
	s.keyspace.chain.conclude(s.keyspace, s.v, w.partition, r)
}

// giveUp concludes the search for all open partitions without waiting any longer.
func (s *search) giveUp() {
	if len(s.open) == 0 {
		return
	}
	s.keyspace.log.Warn().Int("partitions", len(s.open)).Msg("it stays unknown who served partitions before: their former owners do not answer")
	for _, w := range s.open {
		s.conclude(w)
	}
	s.open = nil
}
