package node

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

// Follow reopens a stream after its own timeout, but not when the handler returns DeadlineExceeded
// for another reason.
func TestFollowReopensOnlyAfterOwnTimeout(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.start("a")
		feed := rpc.NewStream[bool, []byte]("lab.Late")
		feed.Handle(a, func(ctx context.Context, s *rpc.ServerStream[bool, []byte]) error {
			waits, err := s.Recv()
			if err != nil {
				return err
			}
			if err := s.Send(nil); err != nil {
				return err
			}
			if *waits {
				<-ctx.Done()
			}
			return fmt.Errorf("database: %w", context.DeadlineExceeded)
		})
		firstTwo := func(waits bool, opts ...rpc.CallOption) (codes []rpc.Code) {
			for _, err := range feed.Follow(t.Context(), a, "k", func(*[]byte) *bool { return &waits }, opts...) {
				if codes = append(codes, rpc.CodeOf(err)); len(codes) == 2 {
					break
				}
			}
			return codes
		}
		if got := firstTwo(false); !slices.Equal(got, []rpc.Code{rpc.OK, rpc.DeadlineExceeded}) {
			t.Errorf("the handler's error: %v", got)
		}
		if got := firstTwo(true, rpc.Timeout(50*time.Millisecond)); !slices.Equal(got, []rpc.Code{rpc.OK, rpc.OK}) {
			t.Errorf("the stream's timeout: %v", got)
		}
	})
}
