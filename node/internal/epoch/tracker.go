package epoch

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Node is the part of a node that carries notices.
type Node interface {
	rpc.Caller
	rpc.Registrar
}

type Config struct {
	Node   Node
	Router *routing.Router
	Name   string
	Boot   uint64
	// ProbeTimeout is the shortest silence after which a fallback owner takes over. It is positive.
	ProbeTimeout time.Duration
}

// Tracker holds the epochs of one node. It does nothing until the first call of Track.
//
// Invariant: no epoch is issued again after it has been replaced, not even by another process.
type Tracker struct {
	cfg        Config
	ctx        context.Context
	start      sync.Once
	tasks      sync.WaitGroup
	issued     atomic.Uint64
	awakeUntil atomic.Pointer[time.Time] // after this time, the process counts as stalled

	mu       sync.Mutex
	services map[uint64]*service
	queues   map[string]*noticeQueue // by recipient
	left     map[string]uint64       // the boot ids of the members that have sent their final notice
	lost     []uint64                // the boot ids of the last maxLost members that departed without one
}

const maxLost = 1024

// New returns a tracker whose background work stops when ctx is done.
func New(ctx context.Context, cfg Config) *Tracker {
	return &Tracker{cfg: cfg, ctx: ctx, services: map[uint64]*service{}, queues: map[string]*noticeQueue{}, left: map[string]uint64{}}
}

// Wait waits for the tracker's goroutines. Cancel its context first.
func (t *Tracker) Wait() {
	t.mu.Lock() // no goroutine starts after this
	clear(t.queues)
	t.mu.Unlock()
	t.tasks.Wait()
}

// service holds the epochs of one service. It implements extension.Epochs.
//
// Invariant: a partition has an epoch if and only if the node is ready and owns it in table.
type service struct {
	tracker    *Tracker
	id         uint64
	partitions []partition

	table *router.Table // guarded by Tracker.mu, like ready
	ready bool
}

// partition is written under Tracker.mu.
type partition struct {
	epoch    atomic.Pointer[string]
	reported atomic.Bool // a notice was queued during this epoch; false without an epoch
	served   bool        // this process has ever served the partition
}

// Track returns the epochs of a service, given by its wire.ServiceID. Call it before the node
// starts.
func (t *Tracker) Track(id uint64) extension.Epochs {
	t.start.Do(func() {
		notify.Handle(t.cfg.Node, t.receive)
		t.cfg.Router.Subscribe(t.onView)
		t.awakeUntil.Store(new(time.Now().Add(t.cfg.ProbeTimeout)))
		t.tasks.Go(t.detectStalls)
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.services[id] == nil {
		v := t.cfg.Router.View()
		s := &service{tracker: t, id: id, partitions: make([]partition, v.Table.Params().Partitions)}
		s.table, _ = v.Table.With(nil) // cannot fail for an empty table
		s.applyLocked(v)
		t.services[id] = s
	}
	return t.services[id]
}

func (t *Tracker) newEpoch() *string {
	return new(strconv.FormatUint(t.cfg.Boot, 36) + "-" + strconv.FormatUint(t.issued.Add(1), 36))
}

func (s *service) Current(partition uint32) string {
	// Check for a stall first: detectStalls replaces the epochs before it renews awakeUntil.
	if !s.tracker.stalled(time.Now()) {
		if epoch := s.partitions[partition].epoch.Load(); epoch != nil {
			return *epoch
		}
	}
	return *s.tracker.newEpoch()
}

func (s *service) Served(partition uint32) {
	p := &s.partitions[partition]
	t := s.tracker
	if p.reported.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	p.served = true
	p.reported.Store(p.epoch.Load() != nil)
	for _, name := range s.table.Owners(partition, 2, nil) {
		if name != t.cfg.Name {
			t.queueLocked(name, s.id, partition)
			return
		}
	}
}

func (p *partition) set(epoch *string) {
	p.reported.Store(false)
	p.epoch.Store(epoch)
}

// renew replaces the partition's epoch, if it has one.
func (p *partition) renew(epoch *string) {
	if p.epoch.Load() != nil {
		p.set(epoch)
	}
}

func (t *Tracker) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.services {
		s.resetLocked()
	}
}

func (s *service) resetLocked() {
	epoch := s.tracker.newEpoch()
	for i := range s.partitions {
		s.partitions[i].renew(epoch)
	}
}

// onView runs for every view, so it also sees a partition that moves away and back.
func (t *Tracker) onView(old, next *routing.View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	member.Diff(old.Members.Members, next.Members.Members, func(was, now *member.Info) {
		if was != nil && now != nil && was.Boot == now.Boot {
			return
		}
		if was != nil {
			if t.left[was.Name] != was.Boot {
				t.lost = append(t.lost[max(len(t.lost)-maxLost+1, 0):], was.Boot)
				t.resetSharedLocked(was)
			}
			delete(t.left, was.Name)
		}
		if now != nil && slices.Contains(t.lost, now.Boot) {
			t.resetSharedLocked(now)
		}
	})
	for _, s := range t.services {
		s.applyLocked(next)
	}
}

// resetSharedLocked replaces all epochs of the services that m serves too.
func (t *Tracker) resetSharedLocked(m *member.Info) {
	for id, s := range t.services {
		if serves, _ := m.Services.Has(id); serves {
			s.resetLocked()
		}
	}
}

func (s *service) applyLocked(v *routing.View) {
	t := s.tracker
	table := v.Announced(s.id)
	if table.Fingerprint() == s.table.Fingerprint() && v.Ready == s.ready {
		return
	}
	epoch := t.newEpoch()
	for i := range uint32(len(s.partitions)) {
		p := &s.partitions[i]
		owner := table.Owner(i)
		if owner != t.cfg.Name || !v.Ready {
			p.set(nil)
		} else if p.epoch.Load() == nil {
			p.set(epoch)
		}
		if p.served && owner != t.cfg.Name && owner != "" && owner != s.table.Owner(i) {
			t.queueLocked(owner, s.id, i)
		}
	}
	s.table = table
	s.ready = v.Ready
}

func (t *Tracker) stalled(now time.Time) bool {
	until := t.awakeUntil.Load()
	return now.After(*until) || now.UnixNano() > until.UnixNano() // the monotonic clock stops during system sleep
}

// detectStalls replaces all epochs when the process was paused long enough to fail a probe.
// The requests that were queued meanwhile may be read before the fallback owner's notice.
func (t *Tracker) detectStalls() {
	for pause.For(t.ctx, t.cfg.ProbeTimeout/4) {
		now := time.Now()
		if t.stalled(now) {
			t.Reset()
		}
		t.awakeUntil.Store(new(now.Add(t.cfg.ProbeTimeout)))
	}
}
