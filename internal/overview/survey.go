package overview

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// Patience is how long a look waits for one member.
	Patience = 900 * time.Millisecond
	// parallel is how many members are asked at a time.
	parallel = 64
	// span is how many looks the rates cover. More would make them lag, fewer would make them
	// jump.
	span = 5
)

// Config says who asks.
type Config struct {
	Caller rpc.Caller
	// Node is the name of the node whose view of the members counts. Empty: the one that serves
	// calls to rpc.Any, which for a client is its home.
	Node string
	// Options go with every call.
	Options []rpc.CallOption
}

// Survey is a series of looks at the same mesh.
type Survey struct {
	cfg    Config
	past   map[string]past // by member
	events timeline
}

// past is what a member has said before.
type past struct {
	replies []*node.ActivityReply // of one process, at most span; the last one last
	seq     uint64                // of the last event that it has told
}

// of returns the past of a process. It is empty if another process has said it.
func (p past) of(boot string) past {
	if len(p.replies) == 0 || p.replies[0].Boot != boot {
		return past{}
	}
	return p
}

// with returns the past with one more reply.
func (p past) with(r *node.ActivityReply) past {
	next := past{append(p.replies[max(len(p.replies)-span+1, 0):len(p.replies):len(p.replies)], r), p.seq}
	if n := len(r.Events); n > 0 {
		next.seq = r.Events[n-1].Seq
	}
	return next
}

// New returns a Survey. It holds nothing that must be closed.
func New(cfg Config) *Survey {
	cfg.Caller = dispatch.IsolatedCaller{Caller: cfg.Caller}
	return &Survey{cfg: cfg, events: newTimeline()}
}

// Interval returns how long to wait between two looks at so many members. It is at least a second.
func Interval(members int) time.Duration {
	return min(max(time.Duration(members)*10*time.Millisecond, time.Second), 10*time.Second)
}

// Look asks all members. An error means that not even the first node has answered.
func (s *Survey) Look(ctx context.Context) (*Mesh, error) {
	home := rpc.Any("")
	if s.cfg.Node != "" {
		home = rpc.Peer(s.cfg.Node)
	}
	known, err := node.Members.Call(ctx, s.cfg.Caller, &node.MembersRequest{}, s.options(home)...)
	if err != nil {
		return nil, err
	}
	m := &Mesh{At: time.Now(), Node: s.cfg.Node, First: s.past == nil, Members: make([]Member, len(known.Members)), Silent: []Silent{}}
	for i := range known.Members {
		m.Members[i].MemberInfo = known.Members[i]
	}
	s.add(m, s.ask(ctx, m))
	s.events.joined(m)
	m.Events = s.events.sorted()
	return m, ctx.Err()
}

// options returns the options of a call to one member.
func (s *Survey) options(to rpc.CallOption) []rpc.CallOption {
	return append([]rpc.CallOption{to, rpc.Timeout(Patience)}, s.cfg.Options...)
}

// answer is what a member has said. It has either a reply or an error.
type answer struct {
	reply *node.ActivityReply
	err   error
}

// ask asks the live members, many at a time. The answers are in the order of the members.
func (s *Survey) ask(ctx context.Context, m *Mesh) []answer {
	answers, next := make([]answer, len(m.Members)), make(chan int)
	var askers sync.WaitGroup
	for range min(parallel, len(m.Members)) {
		askers.Go(func() {
			for i := range next {
				a, name := &answers[i], m.Members[i].Name
				req := node.ActivityRequest{After: s.past[name].of(m.Members[i].Boot).seq}
				a.reply, a.err = node.Activity.Call(ctx, s.cfg.Caller, &req, s.options(rpc.Peer(name))...)
				if a.err == nil && !sane(a.reply, name) {
					a.reply, a.err = nil, rpc.Errorf(rpc.Internal, "its answer makes no sense")
				}
			}
		})
	}
	for i := range m.Members {
		if m.Members[i].Live() {
			next <- i
		}
	}
	close(next)
	askers.Wait()
	return answers
}

// sane reports whether a reply can be added to others and be written as JSON. It comes from a
// program that may be of another version, or broken.
func sane(r *node.ActivityReply, name string) bool {
	year := func(at time.Time) bool { return at.Year() >= 1970 && at.Year() < 10_000 }
	return r.Node == name && r.AgeSeconds >= 0 && r.AgeSeconds < math.MaxUint32 && // so neither is NaN
		!slices.ContainsFunc(r.Events, func(e node.Event) bool {
			return !year(e.At) || (e.Kind == node.EventMoved) != (e.Change != nil) || e.Change != nil && !year(e.Change.At)
		})
}

// add adds the answers up.
func (s *Survey) add(m *Mesh, answers []answer) {
	var sum sum
	next := make(map[string]past, len(answers))
	var first *node.ActivityReply
	for i, a := range answers {
		member := &m.Members[i]
		switch {
		case a.err != nil:
			m.Silent = append(m.Silent, Silent{Node: member.Name, Error: rpc.AsError(a.err).Message})
			next[member.Name] = s.past[member.Name]
			continue
		case a.reply == nil: // it is gone, and was not asked
			continue
		}
		now := a.reply
		if first == nil {
			first, m.Agree = now, true
			m.Cluster, m.Fingerprint, m.Partitions = now.Cluster, now.Fingerprint, now.Partitions
		}
		m.Agree = m.Agree && now.Ready && now.Fingerprint == first.Fingerprint && now.MembersDigest == first.MembersDigest
		s.events.add(now)
		sum.serves(now.Services)
		member.Answered, member.Running, member.Why = true, now.Serving, now.Why
		if member.App = now.App; now.App != nil { // more recent than gossip
			member.AppUnhealthy = !now.App.Healthy
		}
		before := s.past[member.Name].of(now.Boot)
		if len(before.replies) > 0 {
			m.Seconds = max(m.Seconds, now.AgeSeconds-before.replies[0].AgeSeconds)
			member.Calls = sum.add(now, before.replies[0])
		}
		next[member.Name] = before.with(now)
	}
	m.Agree = m.Agree && len(m.Silent) == 0
	s.past = next
	m.Total, m.Methods, m.Services = sum.totals(), sum.list(), sum.services()
}
