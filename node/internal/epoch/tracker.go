package epoch

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

type Config struct {
	Caller rpc.Caller // carries the notices
	Router *routing.Router
	Name   string
	Boot   uint64
	// ProbeTimeout is the shortest silence after which a fallback owner takes over. It is positive.
	ProbeTimeout time.Duration
	// Lifetime is the longest time for which an epoch lasts. If it is not positive, there is no limit.
	Lifetime time.Duration
	// OnNotice runs for each partition that another node reports to have served. It must not block.
	OnNotice func(service uint64, partition uint32)
}

// Tracker holds the epochs of one node.
//
// Invariant: no epoch is issued again after it has been replaced, not even by another process.
type Tracker struct {
	cfg        Config
	ctx        context.Context
	tasks      sync.WaitGroup
	issued     atomic.Uint64
	expiring   sync.Once                 // starts expire
	detecting  sync.Once                 // starts detectStalls
	awakeUntil atomic.Pointer[time.Time] // after this time, the process counts as stalled

	mu       sync.Mutex
	services map[uint64]*Service
	queues   map[string]*noticeQueue // by recipient
	queued   uint64                  // the number of notices so far
	left     map[string]uint64       // the boot ids of the members that have sent their final notice
	lost     []uint64                // the boot ids of the last maxLost members that departed without one
}

const maxLost = 1024

// New returns a tracker whose background work stops when ctx is done.
func New(ctx context.Context, cfg Config) *Tracker {
	t := &Tracker{cfg: cfg, ctx: ctx, services: map[uint64]*Service{}, queues: map[string]*noticeQueue{}, left: map[string]uint64{}}
	cfg.Router.Subscribe(t.onView)
	return t
}

// Register serves the other members' notices.
func (t *Tracker) Register(r rpc.Registrar) { notify.Handle(r, t.receive) }

// Wait waits for the tracker's goroutines. Cancel its context first.
func (t *Tracker) Wait() {
	t.mu.Lock() // no goroutine starts after this
	clear(t.queues)
	t.mu.Unlock()
	t.tasks.Wait()
}

// Service holds the epochs of one service. It issues each when a call first needs it, so an unused service costs nothing.
//
// Invariant: a partition has an epoch only if it is in served, and the node has been its ready owner since the epoch began.
type Service struct {
	tracker *Tracker
	id      uint64
	epochs  atomic.Pointer[[]atomic.Pointer[string]] // by partition; nil before the first call; written under Tracker.mu

	// Tracker.mu guards these.
	served    map[uint32]string // the partitions that this process has ever served, and their latest owners
	forApp    bool
	changedAt time.Time // when its table last changed
}

// Of returns the epochs of a service, given by its wire.ServiceID.
func (t *Tracker) Of(id uint64) *Service {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.services[id] == nil {
		t.services[id] = &Service{tracker: t, id: id, served: map[uint32]string{}, changedAt: time.Now()}
	}
	return t.services[id]
}

func (t *Tracker) newEpoch() string {
	return strconv.FormatUint(t.cfg.Boot, 36) + "-" + strconv.FormatUint(t.issued.Add(1), 36)
}

// stable returns a partition's epoch, or nil if it has none.
func (s *Service) stable(partition uint32) *string {
	if all := s.epochs.Load(); all != nil {
		return (*all)[partition].Load()
	}
	return nil
}

// Current returns the epoch for a call that is about to run. Unless the node owns the partition, no other call gets it.
func (s *Service) Current(partition uint32) string {
	if epoch := s.stable(partition); epoch != nil {
		return *epoch
	}
	return s.issue(partition)
}

func (s *Service) issue(partition uint32) string {
	t := s.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	if epoch := s.stable(partition); epoch != nil {
		return *epoch
	}
	epoch := t.newEpoch()
	v := t.cfg.Router.View()
	table := v.Of(s.id).Table
	if table.Owner(partition) != t.cfg.Name || !v.Ready {
		return epoch
	}
	if s.epochs.Load() == nil {
		s.epochs.Store(new(make([]atomic.Pointer[string], table.Params().Partitions)))
	}
	(*s.epochs.Load())[partition].Store(&epoch)
	if t.cfg.Lifetime > 0 && t.ctx.Err() == nil {
		t.expiring.Do(func() { t.tasks.Go(t.expire) })
	}
	s.served[partition] = t.cfg.Name
	if s.forApp && table.Len() > 1 {
		t.queueLocked(table.Owners(partition, 2, nil)[1], s.id, partition)
	}
	return epoch
}

// Served records that a call has ended. If another node owns the partition, it is told.
func (s *Service) Served(partition uint32) {
	if s.stable(partition) == nil {
		s.report(partition)
	}
}

func (s *Service) report(partition uint32) {
	t := s.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	s.tellOwnerLocked(partition, t.cfg.Router.View().Announced(s.id).Owner(partition))
}

func (s *Service) tellOwnerLocked(partition uint32, owner string) {
	s.served[partition] = owner
	if t := s.tracker; owner != t.cfg.Name && owner != "" {
		t.queueLocked(owner, s.id, partition)
	}
}

// endLocked ends the epoch of a partition, which may be out of range.
func (s *Service) endLocked(partition uint32) {
	if all := s.epochs.Load(); all != nil && partition < uint32(len(*all)) {
		(*all)[partition].Store(nil)
	}
}

// Reset ends all epochs.
func (t *Tracker) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.services {
		s.resetLocked()
	}
}

func (s *Service) resetLocked() {
	for partition := range s.served {
		s.endLocked(partition)
	}
}

// onView runs for every view, so it also sees a partition that moves away and back.
func (t *Tracker) onView(old, next *routing.View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endOmittedLocked(old, next)
	member.Diff(old.Members.Members, next.Members.Members, func(was, now *member.Info) {
		if was != nil && now != nil && was.Boot == now.Boot {
			if now.State != membership.StateDraining { // A leaving member withdraws only the services without a pending notice.
				withdrawn := was.Services.Filter(func(id uint64) bool { stays, _ := now.Services.Has(id); return !stays })
				t.endServableLocked(was.Name, withdrawn, old, next)
			}
			return
		}
		if was != nil {
			if t.left[was.Name] != was.Boot {
				t.lost = append(t.lost[max(len(t.lost)-maxLost+1, 0):], was.Boot)
				t.endServableLocked(was.Name, was.Services, old, next)
			}
			delete(t.left, was.Name)
		}
		if now != nil && slices.Contains(t.lost, now.Boot) {
			t.resetSharedLocked(now)
		}
	})
	for _, s := range t.services {
		hasChanged := old.Announced(s.id).Fingerprint() != next.Announced(s.id).Fingerprint()
		if hasChanged {
			s.changedAt = time.Now()
		}
		if len(s.served) > 0 && (hasChanged || !next.Ready) {
			s.applyLocked(next)
		}
	}
}

// endOmittedLocked treats the omission of a member from a service as its loss, and its restoration as its return.
func (t *Tracker) endOmittedLocked(old, next *routing.View) {
	for i := range next.Members.Members {
		m := &next.Members.Members[i]
		if was, is := old.HasProvedExit(m.Name), next.HasProvedExit(m.Name); is && !was {
			t.endServableLocked(m.Name, m.Services.Filter(func(id uint64) bool { return next.Omits(id, m.Name) }), old, next)
		} else if was && !is && old.Peers[m.Name].Boot() == m.Boot {
			t.resetSharedLocked(m)
		}
	}
}

// endServableLocked ends the epochs of the partitions that a lost member may have served without reporting it. If that
// member had this node's table, those are the partitions whose first routing.MaxOwners owners included it.
func (t *Tracker) endServableLocked(lost string, services member.Services, old, next *routing.View) {
	detection := t.cfg.Router.Config().Profile.DetectionTime(len(old.Members.Members))
	others := func(table *router.Table) []router.Member {
		return slices.DeleteFunc(slices.Clone(table.Members()), func(m router.Member) bool { return m.Name == lost })
	}
	for id, s := range t.services {
		if serves, _ := services.Has(id); !serves || old.Omits(id, lost) {
			continue
		}
		table := old.Announced(id)
		changedOtherwise := time.Since(s.changedAt) <= detection || !slices.Equal(others(table), others(next.Announced(id)))
		// A demoted member is no primary by any recent table either, and in a crash loop it changes the table itself.
		if changedOtherwise && !table.IsDemoted(lost) || !table.Has(lost) {
			s.resetLocked()
			continue
		}
		var owners []string
		for partition := range s.served {
			if owners = table.Owners(partition, routing.MaxOwners, owners[:0]); slices.Contains(owners, lost) {
				s.endLocked(partition)
			}
		}
	}
}

// resetSharedLocked ends all epochs of the services that m serves too.
func (t *Tracker) resetSharedLocked(m *member.Info) {
	for id, s := range t.services {
		if serves, _ := m.Services.Has(id); serves {
			s.resetLocked()
		}
	}
}

func (s *Service) applyLocked(v *routing.View) {
	table := v.Announced(s.id)
	for partition, previous := range s.served {
		owner := table.Owner(partition)
		if owner != s.tracker.cfg.Name || !v.Ready {
			s.endLocked(partition)
		}
		if owner != previous {
			s.tellOwnerLocked(partition, owner)
		}
	}
}

// ForApp is like Of, with the two precautions for apps that the package comment describes. Call it before the node starts.
func (t *Tracker) ForApp(id uint64) extension.Epochs {
	t.detecting.Do(func() {
		t.awakeUntil.Store(new(time.Now().Add(t.cfg.ProbeTimeout)))
		t.tasks.Go(t.detectStalls)
	})
	s := t.Of(id)
	t.mu.Lock()
	defer t.mu.Unlock()
	s.forApp = true
	return appEpochs{s}
}

type appEpochs struct{ *Service }

func (s appEpochs) Current(partition uint32) string {
	// Check for a stall first: detectStalls ends the epochs before it renews awakeUntil.
	if s.tracker.stalled(time.Now()) {
		return s.tracker.newEpoch()
	}
	return s.Service.Current(partition)
}

func (t *Tracker) stalled(now time.Time) bool {
	until := t.awakeUntil.Load()
	return now.After(*until) || now.UnixNano() > until.UnixNano() // the monotonic clock stops during system sleep
}

// detectStalls ends all epochs when the process was paused long enough to fail a probe.
// The requests that were queued meanwhile may be read before the fallback owner's notice.
func (t *Tracker) detectStalls() {
	for pause.Sleep(t.ctx, t.cfg.ProbeTimeout/4) {
		now := time.Now()
		if t.stalled(now) {
			t.Reset()
		}
		t.awakeUntil.Store(new(now.Add(t.cfg.ProbeTimeout)))
	}
}
