package entity_test

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

// journal is the state of the simulation's entities: the log of package linearize, and a record of
// the timers and messages that its appends have caused.
type journal struct {
	Log      []uint64
	Timers   []timerEvent     // in the order of their commits
	Sent     map[string]int   // by target: the number of messages
	Received map[string][]int // by sender: the numbers of its messages, in the order of their commits
}

// appendRequest appends ID to the log. Each other field adds an effect.
type appendRequest struct {
	ID       uint64
	Timer    string // the timer to set, or to cancel if Delay is 0
	Delay    time.Duration
	Periodic bool
	SendTo   string // the target of two messages
	Nested   string // the key of an entity to which the handler appends the same ID
	Flaky    bool   // half of the runs of the handler fail, after they have made their changes
}

type appendReply struct{ Length, NestedLength int }

type timerEvent struct {
	Action string // "set", "cancel" or "fire"
	Name   string
	ID     uint64 // of the append that has set the timer
	Ticks  int    // how often the timer fires before it stops
	At     int64  // in Unix microseconds: the earliest time to fire, or the time of firing
}

type journalMessage struct {
	From   string
	Number int
}

// periodicTicks is the tick at which a periodic timer cancels itself.
const periodicTicks = 3

// downtimeTolerance is how early a timer may fire after a stop of all nodes. It is the timeout of the pings that then
// read the wall clocks, whose delay counts as downtime.
const downtimeTolerance = 500 * time.Millisecond

// journalKind is a durable kind with its methods.
type journalKind struct {
	append  entity.Method[journal, appendRequest, appendReply]
	length  entity.Method[journal, struct{}, int]
	peek    entity.Query[journal, struct{}, int] // the same as length
	fire    entity.Method[journal, timerEvent, struct{}]
	receive entity.Method[journal, journalMessage, struct{}]
}

func newJournalKind() *journalKind {
	// Eviction makes entities reload.
	kind := entity.New[journal]("journal", entity.Idle(10*time.Second))
	return &journalKind{
		append:  entity.NewMethod[appendRequest, appendReply](kind, "Append"),
		length:  entity.NewMethod[struct{}, int](kind, "Length"),
		peek:    entity.NewQuery[struct{}, int](kind, "Peek"),
		fire:    entity.NewMethod[timerEvent, struct{}](kind, "Fire"),
		receive: entity.NewMethod[journalMessage, struct{}](kind, "Receive"),
	}
}

func (k *journalKind) serve(host *entity.Host, caller rpc.Caller) {
	k.append.Handle(host, func(ctx *entity.Context, j *journal, req *appendRequest) (*appendReply, error) {
		return k.handleAppend(ctx, caller, j, req)
	})
	k.length.Handle(host, func(_ *entity.Context, j *journal, _ *struct{}) (*int, error) { return new(len(j.Log)), nil })
	k.peek.Handle(host, func(_ *entity.Context, j *journal, _ *struct{}) (*int, error) { return new(len(j.Log)), nil })
	k.fire.Handle(host, func(ctx *entity.Context, j *journal, set *timerEvent) (*struct{}, error) {
		j.Timers = append(j.Timers, timerEvent{Action: "fire", Name: set.Name, ID: set.ID, At: time.Now().UnixMicro()})
		ticks := 0
		for _, e := range j.Timers {
			if e.Action == "fire" && e.ID == set.ID {
				ticks++
			}
		}
		if ticks == periodicTicks {
			ctx.CancelTimer(set.Name)
		}
		return nil, nil
	})
	k.receive.Handle(host, func(_ *entity.Context, j *journal, m *journalMessage) (*struct{}, error) {
		if j.Received == nil {
			j.Received = map[string][]int{}
		}
		j.Received[m.From] = append(j.Received[m.From], m.Number)
		return nil, nil
	})
}

func (k *journalKind) handleAppend(ctx *entity.Context, caller rpc.Caller, j *journal, req *appendRequest) (*appendReply, error) {
	j.Log = append(j.Log, req.ID)
	reply := &appendReply{Length: len(j.Log)}
	if req.Timer != "" && req.Delay == 0 {
		j.Timers = append(j.Timers, timerEvent{Action: "cancel", Name: req.Timer})
		ctx.CancelTimer(req.Timer)
	} else if req.Timer != "" {
		set, when := timerEvent{Action: "set", Name: req.Timer, ID: req.ID, Ticks: 1, At: time.Now().Add(req.Delay).UnixMicro()}, entity.After(req.Delay)
		if req.Periodic {
			set.Ticks, when = periodicTicks, entity.Every(req.Delay)
		}
		j.Timers = append(j.Timers, set)
		if err := k.fire.SetTimer(ctx, set.Name, when, &set); err != nil {
			return nil, err
		}
	}
	for i := 0; i < 2 && req.SendTo != ""; i++ {
		if j.Sent == nil {
			j.Sent = map[string]int{}
		}
		j.Sent[req.SendTo]++
		if _, err := k.receive.Send(ctx, nil, req.SendTo, &journalMessage{ctx.Key(), j.Sent[req.SendTo]}); err != nil {
			return nil, err
		}
	}
	if req.Nested != "" {
		nested, err := k.append.Call(ctx, caller, req.Nested, &appendRequest{ID: req.ID}, rpc.Independent(), rpc.IdempotencyKey(ctx.CallID()))
		if err != nil {
			return nil, rpc.Errorf(rpc.Unavailable, "nested call: %v", err)
		}
		reply.NestedLength = nested.Length
	}
	if req.Flaky && time.Now().UnixMicro()%2 == 0 {
		return nil, rpc.Errorf(rpc.InvalidArgument, "the request asks for a failure")
	}
	return reply, nil
}

// checkTimers replays a final journal's timer events. It returns the number of ticks, and describes
// each timer that fired early, too often, after it was replaced or canceled, or not often enough.
func (j *journal) checkTimers(key string, firstFullStop time.Time) (ticks int, problems []string) {
	pending := map[string]timerEvent{}
	for _, e := range j.Timers {
		set := pending[e.Name]
		earliest := set.At
		if !firstFullStop.IsZero() && e.At > firstFullStop.UnixMicro() {
			earliest -= downtimeTolerance.Microseconds()
		}
		switch {
		case e.Action == "set":
			pending[e.Name] = e
		case e.Action == "cancel":
			delete(pending, e.Name)
		case set.ID != e.ID || e.At < earliest:
			problems = append(problems, fmt.Sprintf("%q: timer %+v fired while %+v was pending", key, e, set))
		default:
			ticks++
			set.Ticks--
			if pending[e.Name] = set; set.Ticks == 0 {
				delete(pending, e.Name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		problems = append(problems, fmt.Sprintf("%q: timer %+v was lost", key, pending[name]))
	}
	return ticks, problems
}

// checkMessages returns the number of messages between the final journals, and describes each pair
// of entities whose messages were not received exactly once and in order.
func checkMessages(journals map[string]*journal) (messages int, problems []string) {
	for from, sender := range journals {
		for to, receiver := range journals {
			want := make([]int, sender.Sent[to])
			for i := range want {
				want[i] = i + 1
			}
			if messages += len(want); !slices.Equal(receiver.Received[from], want) {
				problems = append(problems, fmt.Sprintf("%q sent %d messages to %q, which received %v", from, len(want), to, receiver.Received[from]))
			}
		}
	}
	return messages, problems
}
