package rpc

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

// scriptedReplicas answer one after another, 300 ms apart.
type scriptedReplicas []error

func (r scriptedReplicas) Targets(context.Context, Dest) (names []string, _ error) {
	for i := range r {
		names = append(names, strconv.Itoa(i))
	}
	return names, nil
}

func (r scriptedReplicas) Invoke(_ context.Context, call *Call) error {
	i, _ := strconv.Atoi(call.Dest.Peer)
	time.Sleep(time.Duration(i) * 300 * time.Millisecond)
	call.Reply = new(int)
	return r[i]
}

func TestMissedQuorumWaitsOnlyForAnswersThatMatter(t *testing.T) {
	busy := Errorf(ResourceExhausted, "busy")
	for _, tt := range []struct {
		replicas   scriptedReplicas
		quorum     int
		want       Code
		retryAfter time.Duration
		tookMillis int64
	}{
		{scriptedReplicas{Unavailable, Unavailable, InvalidArgument}, 2, Unavailable, 0, 300},
		{scriptedReplicas{Unavailable, InvalidArgument, InvalidArgument}, 2, InvalidArgument, 0, 600},
		{scriptedReplicas{Unavailable, nil, InvalidArgument}, 3, Unavailable, 0, 500},
		{scriptedReplicas{busy.After(time.Minute), busy.After(time.Second), nil}, 2, ResourceExhausted, time.Minute, 300},
		{scriptedReplicas{Unavailable, busy.After(time.Second), busy.After(time.Minute)}, 2, ResourceExhausted, time.Minute, 600},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := NewMethod[int, int]("s.M").Gather(t.Context(), tt.replicas, nil, Quorum(tt.quorum))
			if e := AsError(err); e.Code != tt.want || e.RetryAfter != tt.retryAfter || time.Since(began).Milliseconds() != tt.tookMillis {
				t.Errorf("%+v: got %v after %v", tt, err, time.Since(began))
			}
			time.Sleep(time.Second) // for the remaining calls
		})
	}
}
