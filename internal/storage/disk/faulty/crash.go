package faulty

import (
	"maps"
	"math/rand/v2"
	"slices"
)

// Crash returns a possible state of the file system after a power failure at this moment. See the
// package comment. The same seed after the same operations yields the same state. The original file
// system is unaffected and can still be used.
func (s *FS) Crash(seed uint64) *FS {
	s.mu.Lock()
	defer s.mu.Unlock()
	random := rand.New(rand.NewPCG(seed, 0xd15c))
	names := maps.Clone(s.durable)
	for _, c := range s.changes {
		if random.IntN(2) == 0 {
			c.apply(names)
		}
	}
	after := New()
	maps.Copy(after.dirs, s.dirs)
	// An inode may have two names. A single rename is never half done, but of two renames each may
	// take effect or not.
	made := make(map[*inode]*inode)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		old := names[name]
		if made[old] == nil {
			made[old] = newInode(old.crash(random))
		}
		after.names[name], after.durable[name] = made[old], made[old]
	}
	return after
}

// Kill returns a copy of the file system as it is if the process dies now and the system continues.
// All written data is there, and as durable as it was. Locks and the Inject function are gone.
func (s *FS) Kill() *FS {
	s.mu.Lock()
	defer s.mu.Unlock()
	after := New()
	maps.Copy(after.dirs, s.dirs)
	made := make(map[*inode]*inode)
	move := func(n *inode) *inode {
		if n != nil && made[n] == nil {
			made[n] = n.clone()
		}
		return made[n]
	}
	for name, n := range s.names {
		after.names[name] = move(n)
	}
	for name, n := range s.durable {
		after.durable[name] = move(n)
	}
	for _, c := range s.changes {
		c.node = move(c.node)
		after.changes = append(after.changes, c)
	}
	return after
}

func (n *inode) clone() *inode {
	versions := make(map[int64][][]byte, len(n.versions))
	for i, v := range n.versions {
		versions[i] = slices.Clone(v) // the content of a version never changes
	}
	return &inode{
		now: slices.Clone(n.now), synced: slices.Clone(n.synced), versions: versions,
		dirty: maps.Clone(n.dirty), sizes: slices.Clone(n.sizes),
	}
}

// crash returns a possible content of the file after a power failure.
func (n *inode) crash(random *rand.Rand) []byte {
	size := int64(len(n.synced))
	if i := random.IntN(len(n.sizes) + 1); i > 0 {
		size = n.sizes[i-1]
	}
	b := make([]byte, size)
	copy(b, n.synced)
	for _, i := range slices.Sorted(maps.Keys(n.versions)) {
		versions := n.versions[i]
		v := random.IntN(len(versions) + 1)
		begin := i * sectorBytes
		if v == 0 || begin >= size {
			continue
		}
		end := min(begin+sectorBytes, size)
		clear(b[begin:end])
		copy(b[begin:end], versions[v-1])
	}
	return b
}
