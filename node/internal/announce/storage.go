package announce

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/storage/agreement"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport/wire"
)

// storeSetting stands for the store in member.Storage.Objections. No kind can have this name.
const storeSetting = "mesh"

// storeGrace is how long a ready node may be unable to use a store that others can use. The members
// notice the start and the end of an outage at slightly different times.
const storeGrace = 3 * time.Second

// storage is where this node keeps state, and how that compares to the other members. Announcer.mu
// guards it.
type storage struct {
	joined bool               // it has seen the members, so it may announce its values
	state  *member.StoreState // nil without a store
	store  agreement.Setting
	kinds  map[uint64]*storedService // by wire.ServiceID

	wasReady      bool      // storage has let the node be ready at least once
	unusableSince time.Time // since when others can use the store, and it cannot; zero if that is not so
}

// storedService is a service that keeps state.
type storedService struct {
	name  string
	class uint64
	agreement.Setting
}

// storageAnnouncement is the part of an announcement that follows from storage.
type storageAnnouncement struct {
	store           uint64
	usable, slow    bool
	memory, durable serviceNames // whose class is announced
	hidden          serviceNames // that the node must never own, because the others disagree
	down            serviceNames // that need the store, while it cannot be used
	objections      serviceNames // see member.Storage
}

// storageVerdict holds the reasons for which the node refuses calls. It is immutable.
type storageVerdict struct {
	store    string            // for everything that uses the store
	services map[string]string // by name
}

func (an *Announcer) DeclareStorage(service string, durable bool) error {
	class := uint64(member.ClassMemory)
	if durable {
		class = member.ClassDurable
	}
	return an.publish(func(*announcement) {
		if an.storage.kinds == nil {
			an.storage.kinds = make(map[uint64]*storedService)
		}
		an.storage.kinds[wire.ServiceID(service)] = &storedService{name: service, class: class}
	})
}

func (an *Announcer) SetStore(state member.StoreState) {
	_ = an.publish(func(*announcement) { an.storage.state = &state }) // fails only after the node has left
}

func (an *Announcer) Refusal(service string) string {
	switch v := an.verdict.Load(); {
	case v == nil:
		return ""
	case service == "":
		return v.store
	default:
		return v.services[service]
	}
}

// StoreID returns the id of the store that the node is bound to, or 0.
func (an *Announcer) StoreID() uint64 {
	an.mu.Lock()
	defer an.mu.Unlock()
	if an.storage.state == nil {
		return 0
	}
	return an.storage.state.ID
}

// StorageProblem returns why storage makes the node fail its readiness probe, or "". mismatch means that
// only an operator can resolve it.
func (an *Announcer) StorageProblem() (why string, mismatch bool) {
	an.mu.Lock()
	defer an.mu.Unlock()
	s := &an.storage
	if v := an.verdict.Load(); v != nil {
		if v.store != "" {
			return v.store, true
		}
		return v.services[slices.Min(slices.Collect(maps.Keys(v.services)))], true
	}
	if !s.unusableSince.IsZero() && (!s.wasReady || time.Since(s.unusableSince) >= storeGrace) {
		return "other members can use the store, but this one cannot: " + s.state.Down, false
	}
	return "", false
}

// ReviewStorage compares this node's storage with that of the members. Call it before they are published,
// so that the node never serves beside a member that it disagrees with.
func (an *Announcer) ReviewStorage() {
	an.mu.Lock()
	defer an.mu.Unlock()
	if next := an.evaluateStorageLocked(); next != an.announced.storage {
		an.announced.storage = next
		an.node.Go(func() { _ = an.node.Cluster().UpdateMeta(an.Fill) }) // fails only after the node has left
	}
}

// evaluateStorageLocked publishes the verdict, and returns what to announce.
func (an *Announcer) evaluateStorageLocked() (a storageAnnouncement) {
	s := &an.storage
	if s.state == nil && len(s.kinds) == 0 {
		return a
	}
	othersUsable := s.joined && s.observe(an.cfg.Name, an.node.Cluster().Snapshot())
	v := &storageVerdict{store: s.storeRefusal(), services: make(map[string]string)}
	healthy := s.state != nil && s.state.Down == "" && v.store == ""
	if s.store.Announced {
		a.store = s.state.ID
		a.usable = healthy
		a.slow = healthy && s.state.Slow
	}
	a.objections = a.objections.with(storeSetting, s.store.Objects())
	for _, k := range s.kinds {
		a.objections = a.objections.with(k.name, k.Objects())
		durable := k.class == member.ClassDurable
		if refusal := s.refusalOf(k, v.store); refusal != "" {
			v.services[k.name] = refusal
		}
		a.memory = a.memory.with(k.name, k.Announced && !durable)
		a.durable = a.durable.with(k.name, k.Announced && durable)
		classConflict := !k.Announced && len(k.Conflicts) > 0
		storeConflict := !s.store.Announced && len(s.store.Conflicts) > 0
		a.hidden = a.hidden.with(k.name, (classConflict || durable && storeConflict) && v.services[k.name] != "")
		a.down = a.down.with(k.name, durable && !healthy)
	}
	if healthy || !othersUsable || s.state == nil {
		s.wasReady = s.wasReady || s.joined
		s.unusableSince = time.Time{}
	} else if s.unusableSince.IsZero() {
		s.unusableSince = time.Now()
	}
	if v.store == "" && len(v.services) == 0 {
		v = nil
	}
	an.logVerdict(an.verdict.Swap(v), v)
	return a
}

// observe passes the announcements of the other members to the settings. It reports whether one of them
// can use its store. For a node that has been ready, a member whose store is slow does not count: with a slow store, it
// is chance whose checks time out.
func (s *storage) observe(self string, members *member.Snapshot) (othersUsable bool) {
	stores := make(map[string]uint64)
	classes := make(map[uint64]map[string]uint64, len(s.kinds))
	for id := range s.kinds {
		classes[id] = make(map[string]uint64)
	}
	for i := range members.Members {
		m := &members.Members[i]
		if m.Name == self {
			continue
		}
		if m.Storage.Store != 0 {
			stores[m.Name] = m.Storage.Store
			inconclusive := m.Storage.Slow && s.wasReady
			othersUsable = othersUsable || m.Storage.Usable && !inconclusive
		}
		for id := range m.Storage.Objections.All() {
			if id == wire.ServiceID(storeSetting) {
				stores[m.Name] = 0
			} else if classes[id] != nil {
				classes[id][m.Name] = 0
			}
		}
		for id, class := range m.Classes() {
			if classes[id] != nil {
				classes[id][m.Name] = uint64(class)
			}
		}
	}
	var own uint64
	if s.state != nil && (s.state.Refusal == "" || s.store.Announced) {
		own = s.state.ID
	}
	s.store.Observe(own, stores)
	for id, k := range s.kinds {
		if k.class == member.ClassMemory || s.state != nil {
			k.Observe(k.class, classes[id])
		}
	}
	return othersUsable
}

func describeStore(id uint64) string { return fmt.Sprintf("%016x", id) }

func describeClass(class uint64) string {
	if class == member.ClassMemory {
		return "in memory"
	}
	return "durable"
}

// advice tells the operator how to resolve a disagreement.
func advice(s *agreement.Setting) string {
	switch {
	case s.Gone:
		return "those nodes have gone; correct this node's settings unless they are right, and restart it"
	case s.Announced:
		return "both sides refuse until you stop the nodes that are wrong"
	}
	return "correct the side that is wrong, or empty its data directory if that is from an earlier store, and restart it"
}

// storeRefusal returns why the node must not use its store, or "".
func (s *storage) storeRefusal() string {
	switch state := s.state; {
	case state == nil:
		return ""
	case state.Refusal != "":
		return state.Refusal
	case state.ID == 0 || len(s.store.Conflicts) == 0:
		return ""
	}
	return fmt.Sprintf("the store is %s on this node, but %s; %s", describeStore(s.state.ID), s.store.Describe(describeStore), advice(&s.store))
}

// refusalOf returns why the node must not serve k, or "".
func (s *storage) refusalOf(k *storedService, storeRefusal string) string {
	switch {
	case len(k.Conflicts) > 0:
		return fmt.Sprintf("the kind %s is %s on this node, but %s; %s", k.name, describeClass(k.class), k.Describe(describeClass), advice(&k.Setting))
	case k.class == member.ClassMemory:
		return ""
	case s.state != nil:
		return storeRefusal
	case len(s.store.Conflicts) > 0:
		return fmt.Sprintf("the kind %s is durable, but this node has no store, while the store is %s; restart it with their --store", k.name, s.store.Describe(describeStore))
	}
	return fmt.Sprintf(`the kind %s is durable, but this node has no store; restart it with --store, or declare the kind with storage "memory" (without an SDK: --entity %[1]s:memory)`, k.name)
}

func (an *Announcer) logVerdict(old, next *storageVerdict) {
	if next == nil {
		if old != nil {
			an.cfg.Log.Info().Msg("the storage mismatch is resolved")
		}
		return
	}
	if old == nil || old.store != next.store || !maps.Equal(old.services, next.services) {
		an.repeats.Error().Str("reason", cmp.Or(next.store, cmp.Or(slices.Sorted(maps.Values(next.services))...))).
			Msg("storage mismatch; this node refuses the affected kinds and is not ready")
	}
}

// storageOf returns the gossip form of a, for a member that announces the given services.
func (a *storageAnnouncement) storageOf(services member.Services) member.Storage {
	classOf := make(map[uint64]byte)
	for _, name := range a.memory.all() {
		classOf[wire.ServiceID(name)] = member.ClassMemory
	}
	for _, name := range a.durable.all() {
		classOf[wire.ServiceID(name)] = member.ClassDurable
	}
	var classes []byte
	for id := range services.All() {
		classes = append(classes, classOf[id])
	}
	return member.Storage{
		Store: a.store, Usable: a.usable, Slow: a.slow,
		Classes: strings.TrimRight(string(classes), "\x00"), Objections: member.NewServices(a.objections.all()...),
	}
}
