package handoff

import "context"

// RunTask runs long-lived work on the state of a partition, such as a shard function. The task counts as a call in flight:
// it starts once the partition is open, and a handoff cancels its context and waits for it to return. A service without
// a Driver runs the task at once, and cancels it if a Driver is added.
//
// If ctx is done before the task can start, RunTask returns without running it.
func (s *Set) RunTask(ctx context.Context, service uint64, partition uint32, task func(context.Context)) {
	if ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.cancels.Store(&cancel, service) // before the lookup, so that Add cannot come in between
	defer s.cancels.Delete(&cancel)
	d := s.Of(service)
	if d == nil {
		task(ctx)
		return
	}
	permit, opened := d.gate.Enter(partition)
	for ; opened != nil; permit, opened = d.gate.Enter(partition) {
		select {
		case <-opened:
		case <-ctx.Done():
			return
		}
	}
	defer permit.Release()
	defer permit.OnClose(cancel)()
	d.gate.countTask(partition, 1)
	defer d.gate.countTask(partition, -1)
	if ctx.Err() == nil {
		task(ctx)
	}
}

func (g *Gate) countTask(partition uint32, delta int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.tasks[partition] += delta; g.tasks[partition] == 0 {
		delete(g.tasks, partition)
	}
}

// HasTask reports whether a task of RunTask runs in the partition.
func (g *Gate) HasTask(partition uint32) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.tasks[partition] > 0
}
