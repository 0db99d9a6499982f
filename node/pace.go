package node

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
)

// pace waits until this many more bytes may be sent.
func (m *mover) pace(ctx context.Context, bytes int) error {
	if m.Rate == 0 {
		return nil
	}
	m.mu.Lock()
	now := time.Now()
	if m.paced.Before(now) {
		m.paced = now
	}
	wait := m.paced.Sub(now)
	m.paced = m.paced.Add(time.Duration(float64(bytes) / float64(m.Rate) * float64(time.Second)))
	m.mu.Unlock()
	if !pause.For(ctx, wait) {
		return ctx.Err()
	}
	return nil
}
