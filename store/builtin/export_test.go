package builtin

import (
	"context"

	"github.com/meshnode/meshnode/store/builtin/internal/replica"
)

func (s *Store) Replica() *replica.Replica { return s.dir.current() }

// AskToRelay sends an encoded request to a member that is not the leader, as release 0.4 does if it cannot reach the leader.
func (s *Store) AskToRelay(ctx context.Context, via string, request []byte) ([]byte, error) {
	frame := s.newFrame(s.locator.current(), request)
	frame[relayOffset] = 1
	frame[formatOffset] = byte(s.format)
	return decodeReply(s.mesh.call(ctx, via, frame, false))
}
