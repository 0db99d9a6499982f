package keyring

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func key(name byte) []byte { return bytes.Repeat([]byte{name}, 16) }

func request(op Op, name byte, ballot uint64) *Request {
	return &Request{Op: op, Ballot: ballot, ID: ID(key(name)), Key: key(name)}
}

func TestTranscript(t *testing.T) {
	s := State{Keys: [][]byte{key('A')}}
	for _, step := range []struct {
		req  *Request
		want string
	}{
		{request(Add, 'B', 0), "Aborted"},
		{request(Prepare, 0, 1), "keys A."},
		{request(Prepare, 0, 1), "Aborted"},
		{request(Use, 'B', 1), "the key is missing"},
		{&Request{Op: Add, Ballot: 1, ID: ID([]byte("short")), Key: []byte("short")}, "invalid key"},
		{request(Add, 'B', 1), "keys AB."},
		{request(Add, 'B', 1), "keys AB."},
		{request(Add, 'C', 1), "the keyring is full"},
		{request(Remove, 'A', 1), "the key is the primary"},
		{request(Prepare, 0, 2), "keys AB."},
		{request(Use, 'B', 1), "Aborted"},
		{request(Use, 'B', 2), "keys BA."},
		{request(Remove, 'A', 2), "keys B."},
		{request(Remove, 'A', 2), "keys B."},
		{request("rotate", 'A', 2), "unknown operation"},
	} {
		var err error
		s, err = s.Step(step.req)
		got := fmt.Sprintf("keys %s.", slices.Compact(bytes.Join(s.Keys, nil)))
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, step.want) {
			t.Fatalf("%+v: %s; want %s", step.req, got, step.want)
		}
	}
}

// operator is Apply, one message at a time.
type operator struct {
	step    *Request
	pending []int // the members that the current phase has not reached
	reports []Report
}

// Two operators run random steps on three members, which restart. Steps overlap and are interrupted.
func TestEveryMemberKeepsEveryPrimaryKey(t *testing.T) {
	rnd, rotations := rand.New(rand.NewPCG(1, 2)), 0
	members := slices.Repeat([]State{{Keys: [][]byte{key('A')}}}, 3)
	var operators [2]operator
	for i := range 20_000 {
		o := &operators[rnd.IntN(2)]
		if len(o.pending) == 0 || rnd.IntN(20) == 0 {
			ballot := max(members[0].Ballot, members[1].Ballot, members[2].Ballot) + 1
			*o = operator{step: request([]Op{Add, Use, Remove}[rnd.IntN(3)], "AB"[rnd.IntN(2)], ballot), pending: append(rnd.Perm(3), rnd.Perm(3)...)}
		}
		m, req := &members[o.pending[0]], o.step
		if o.pending = o.pending[1:]; len(o.reports) < 3 {
			req = &Request{Op: Prepare, Ballot: o.step.Ballot}
		} else if Check(o.step, o.reports[:3]) != nil {
			continue
		}
		next, err := m.Step(req)
		if err != nil && req.Op == Prepare {
			o.pending = nil
		}
		if !bytes.Equal(next.Keys[0], m.Keys[0]) {
			rotations++
		}
		if *m, o.reports = next, append(o.reports, Report{Keys: next.IDs()}); rnd.IntN(100) == 0 {
			m.Ballot = 0
		}
		for _, other := range members {
			if !slices.Contains(other.IDs(), m.IDs()[0]) || !slices.Contains(m.IDs(), other.IDs()[0]) {
				t.Fatalf("message %d has split the cluster: %v", i, members)
			}
		}
	}
	if rotations < 50 {
		t.Errorf("only %d changes of a primary key", rotations)
	}
}
