package memory

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/feed"
	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/node"
)

// stamp identifies a write to an entity. It is the time in Unix nanoseconds, with a hash of the
// node's name in the low 16 bits to break ties. 0 means never written.
type stamp int64

const stampTick = 1 << 16

func (s stamp) time() time.Time { return time.Unix(0, int64(s)) }

// stampAfter returns this node's stamp for the given time. It is greater than before even if clocks
// are skewed.
func (b *Backend) stampAfter(before stamp, when time.Time) stamp {
	return max(stamp(when.UnixNano()), before+stampTick)&^(stampTick-1) | b.stampID
}

// history tells whether one copy of an entity descends from another.
type history struct {
	written         stamp
	base            stamp           // the latest write before written that another node may also have
	baseCollections *rows.Directory // at base
	shared          bool            // another node may have the latest write
}

// recordWrite records a write to an entity that had these collections.
func (h *history) recordWrite(s stamp, before *rows.Directory) {
	if h.shared {
		h.base = h.written
		h.baseCollections = before
		h.shared = false
	}
	h.written = s
}

// mergeLocked compares the records that a.From has sent with the shard, and returns those to install.
func (sh *shard) mergeLocked(a *node.Arrival, theirs []record) (install []record, err error) {
	if sh.takeovers > 0 {
		return nil, errBusy
	}
	var conflicts []string
	for _, other := range theirs {
		var own record
		if e := sh.entities[other.key]; e != nil {
			own = e.shareLocked()
		}
		switch {
		case other.written == own.written || other.written == own.base: // the other copy is equal or an ancestor
		case own.written == 0 || own.written == other.base: // this copy is absent or an ancestor
			install = append(install, other)
		default:
			install = append(install, sh.resolve(own, other))
			conflicts = append(conflicts, other.key)
		}
	}
	for _, key := range conflicts {
		sh.log.Warn().Str("kind", sh.cfg.Kind).Str("key", key).Str("member", a.From).Bool("by_merge_function", sh.opts.Merge != nil).
			Msg("merge conflict: an entity has changed on two nodes")
	}
	a.Conflicts = len(conflicts)
	return install, nil
}

func (r record) collections() rows.Copy {
	return rows.Copy{Directory: r.state.Collections, Table: r.rows, Base: r.baseCollections}
}

// resolve combines two copies that have both changed. It keeps the timers of both; for a name that both
// have, the newer copy wins.
func (b *Backend) resolve(own, other record) (merged record) {
	newer, older := own, other
	if newer.written < older.written {
		newer, older = older, newer
	}
	merged = newer
	merged.written, merged.base = b.stampAfter(newer.written, time.Unix(0, 0)), other.written
	for _, t := range older.ticks {
		if !slices.ContainsFunc(newer.ticks, func(o tick) bool { return o.Name == t.Name }) {
			merged.ticks = append(merged.ticks, t)
		}
	}
	if b.opts.Merge != nil {
		if state, err := b.opts.Merge(own.key, newer.state, older.state); err == nil {
			union := rows.Union(newer.collections(), older.collections())
			state.Collections = union.Directory
			merged.state = state
			merged.rows = union.Table
		} else {
			b.log.Error().Str("kind", b.cfg.Kind).Str("key", own.key).Str("error", "the state "+err.Message).Msg("cannot merge two copies of an entity; the newer one wins")
		}
	}
	merged.state.Position = feed.Merged(newer.state.Position, older.state.Position, time.Now())
	return merged
}
