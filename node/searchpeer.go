package node

import (
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

const (
	claimTimeout = time.Second // for one question; then the peer is skipped
	claimBatch   = 1 << 14     // partitions in one question
)

// claimAnswers are the answers of one peer.
type claimAnswers struct {
	peer string
	err  error
	took bool
	by   map[uint32]termedAnswer // what the peer knows of the chain
	seen map[uint32]termedAnswer // the owners that it saw end
	// tracks reports whether the peer has ownership hooks.
	tracks bool
	coming bool // the state of some partition is on its way to the peer
}

type termedAnswer struct {
	claimAnswer
	term uint64
}

// errStranger means that one of the two nodes does not know the other as a member yet.
var errStranger = errors.New("node: not known as a member yet")

// ask asks one peer about partitions.
func (s *search) ask(name string, about []*wanted, take bool) *claimAnswers {
	a := &claimAnswers{peer: name, took: take, by: make(map[uint32]termedAnswer, len(about)), seen: make(map[uint32]termedAnswer)}
	if p := s.keyspace.view.Load().peers[name]; p != nil && p.proof != proven && p.proof != lapsed {
		a.err = errStranger
		return a
	}
	for batch := range slices.Chunk(about, claimBatch) {
		req := &ClaimRequest{Node: s.keyspace.cfg.Name, Boot: s.keyspace.boot, Service: s.keyspace.service, Take: take, Final: s.final, Partitions: partitionsOf(batch)}
		reply, err := Claim.Call(s.keyspace.ctx, s.keyspace.mesh, req, rpc.Peer(name), rpc.Timeout(claimTimeout))
		switch rpc.CodeOf(err) {
		case rpc.OK:
		case rpc.PermissionDenied, rpc.Unauthenticated: // an interceptor there does not know this node
			a.err = errStranger
			return a
		default:
			a.err = err
			return a
		}
		a.tracks = reply.Tracks
		a.take(reply)
	}
	return a
}

func (a *claimAnswers) take(reply *ClaimReply) {
	for _, g := range reply.Found {
		if len(g.Terms) != len(g.Partitions) {
			continue
		}
		answer := claimAnswer{state: g.State, node: process{g.Node, g.Boot}, fate: g.Fate, taken: g.Taken}
		for _, name := range g.Owed {
			answer.owed += name + "\n"
		}
		a.coming = a.coming || g.Coming
		to := a.by
		if g.State == ClaimEnded {
			to = a.seen
		}
		for i, p := range g.Partitions {
			to[p] = termedAnswer{answer, g.Terms[i]}
		}
	}
}

// saw records the owner that a peer saw end.
func (w *wanted) saw(a *claimAnswers) {
	if seen, ok := a.seen[w.partition]; ok {
		w.seen.later(seen.node, seen.fate, seen.term)
	}
}

func partitionsOf(ws []*wanted) []uint32 {
	list := make([]uint32, len(ws))
	for i, w := range ws {
		list[i] = w.partition
	}
	return list
}

// heard evaluates the answers of the one peer that was asked about ws.
func (s *search) heard(ws []*wanted, a *claimAnswers) (progress bool) {
	s.note(a)
	for _, w := range ws {
		w.saw(a)
		answer, ok := a.by[w.partition]
		switch {
		case errors.Is(a.err, errStranger):
			continue
		case !ok:
			if a.err != nil && w.via.taken && w.via.node.name == a.peer {
				s.pass(w, w.via)
			}
			w.ask = ""
		case answer.state == ClaimBusy:
			continue
		case answer.state == ClaimHere:
			s.found(w, a.peer, answer)
		case !s.follow(w, answer):
			continue
		}
		progress = true
	}
	return progress
}

// note remembers peers that cannot help, and that one is worth waiting for.
func (s *search) note(a *claimAnswers) {
	s.coming = s.coming || a.coming
	switch {
	case errors.Is(a.err, errStranger):
	case a.err != nil:
		s.silent[a.peer] = true
		s.keyspace.log.Debug().Err(a.err).Str("member", a.peer).Msg("a member does not say what it served: it is passed by")
	case !a.tracks:
		s.plain[a.peer] = true
	}
}

// found records that this node is now the end of the chain.
func (s *search) found(w *wanted, granter string, a termedAnswer) {
	s.keyspace.chain.accept(w.partition, record{
		term: nextTerm(a.term), from: a.node, fate: a.fate, granter: granter, owed: a.group().Owed,
	})
}
