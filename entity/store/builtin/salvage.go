package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/rpc"
)

// A salvage stops all replicas, so that no later write is acknowledged. One node then merges their remains into a backup.

const salvageAdvice = "no copy of the store is whole; salvage them into a backup with 'meshnode store recover --force --to FILE'"

var errSalvaging = errors.New("stopped for a salvage")

// needsSalvage reports whether some copy is damaged, and no other is whole and as recent.
func (v *survey) needsSalvage() bool {
	var newestDamaged uint64
	for _, r := range v.reports {
		if r.isDamaged() && r.Status != nil {
			newestDamaged = max(newestDamaged, r.Status.Applied)
		}
	}
	return v.any((*report).isDamaged) && !v.any(func(r *report) bool {
		if r.isDamaged() || r.Status == nil || r.Status.Applied == 0 {
			return false
		}
		return r.Status.Last >= newestDamaged || v.leader() != nil && v.leader().Status.Progress[r.Status.ID].CaughtUp
	})
}

// remains stops the replica until the node restarts, and returns what is left of it.
func (d *directory) remains(ctx context.Context) (*replica.Remains, error) {
	d.mu.Lock()
	if d.condition != salvaging {
		d.replaceLocked(func() (err error) {
			if d.salvaged.Load() == nil {
				remains, err := replica.OpenRemains(d.cfg)
				if err != nil {
					return fmt.Errorf("%w; its own copy is unreadable: %w", errSalvaging, err)
				}
				d.salvaged.Store(remains)
			}
			return errSalvaging
		})
	}
	d.mu.Unlock()
	err := d.awaitOpen(ctx)
	if remains := d.salvaged.Load(); remains != nil {
		return remains, nil
	}
	return nil, rpc.Errorf(rpc.FailedPrecondition, "%v", err)
}

func (s *Store) serveRemains(ctx context.Context, _ string, _ *struct{}) (*replica.Position, error) {
	if s.dir == nil {
		return nil, state.ErrMalformed
	}
	remains, err := s.dir.remains(ctx)
	if err != nil {
		return nil, err
	}
	return &remains.Position, nil
}

// walkRequest asks for the items of a range. The replies are walkPieces.
type walkRequest struct {
	Keys     kv.Gap
	Memtable bool
}

// walkPiece is an item, or a gap if that is set.
type walkPiece struct {
	Item    kv.Item
	Deleted bool
	Gap     *kv.Gap
}

func (s *Store) serveWalk(_ context.Context, _ string, b blobs) error {
	var req walkRequest
	data, err := b.recv()
	if err != nil || rpc.Decode(data, &req) != nil || s.dir == nil || s.dir.salvaged.Load() == nil {
		return cmp.Or(err, state.ErrMalformed)
	}
	send := func(p *walkPiece) error {
		data, _ := rpc.Encode(nil, p) // It cannot fail.
		return b.send(data)
	}
	sendItem := func(it kv.Item) error { return send(&walkPiece{Item: it, Deleted: it.Value == nil}) }
	if req.Memtable {
		return s.dir.salvaged.Load().WalkMemtable(req.Keys, sendItem)
	}
	gaps, err := s.dir.salvaged.Load().WalkFile(req.Keys, sendItem)
	for _, g := range gaps {
		if err == nil {
			err = send(&walkPiece{Gap: &g})
		}
	}
	return err
}

// remoteCopy implements state.Copy for the remains on a node.
type remoteCopy struct {
	replica.Position
	ctx  context.Context
	mesh mesh
	node string
}

func (c remoteCopy) WalkFile(keys kv.Gap, item func(kv.Item) error) ([]kv.Gap, error) {
	return c.walk(&walkRequest{Keys: keys}, item)
}

func (c remoteCopy) WalkMemtable(keys kv.Gap, item func(kv.Item) error) error {
	_, err := c.walk(&walkRequest{Keys: keys, Memtable: true}, item)
	return err
}

func (c remoteCopy) walk(req *walkRequest, item func(kv.Item) error) (gaps []kv.Gap, err error) {
	request, _ := rpc.Encode(nil, req) // It cannot fail.
	err = c.mesh.stream(c.ctx, walkStream, c.node, request, nil, func(data []byte) error {
		var p walkPiece
		switch err := rpc.Decode(data, &p); {
		case err != nil || p.Gap == nil && !req.Keys.Contains(p.Item.Key):
			return state.ErrMalformed
		case p.Gap != nil:
			gaps = append(gaps, *p.Gap)
			return nil
		case p.Deleted:
			p.Item.Value = nil
		case p.Item.Value == nil:
			p.Item.Value = []byte{}
		}
		return item(p.Item)
	})
	if err != nil {
		return nil, fmt.Errorf("merging the copy on %s: %w", c.node, err)
	}
	return gaps, nil
}

// collectRemains stops the replicas, and returns their copies, the newest first.
func (s *Store) collectRemains(ctx context.Context, v *survey, missing func(string)) (copies []remoteCopy, err error) {
	intactLogs := 0
	for _, name := range v.nodes(func(r *report) bool { return r.isDamaged() || r.Status != nil || r.Condition == failing }) {
		p, err := remainsMethod.Call(ctx, s.mesh.caller, nil, rpc.Peer(name), rpc.Timeout(scrubTimeout))
		if err != nil && !errors.Is(err, rpc.FailedPrecondition) {
			return nil, err
		}
		if err == nil && p.Store == cmp.Or(v.route.Store, p.Store) {
			copies = append(copies, remoteCopy{Position: *p, ctx: ctx, mesh: s.mesh, node: name})
			isVoter := len(v.config.Members) == 0 || slices.ContainsFunc(v.config.Members, func(m roster.Member) bool { return m.Votes() && m.Node == name })
			if isVoter && !p.LogLost {
				intactLogs++
			}
		}
	}
	if len(copies) == 0 {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "no copy can be read; create a new store from a backup with 'meshnode store init --from'")
	}
	slices.SortStableFunc(copies, func(a, b remoteCopy) int {
		return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Term, a.Term), cmp.Compare(b.Applied, a.Applied), cmp.Compare(gauge(a.Unlocated), gauge(b.Unlocated)))
	})
	newest := copies[0]
	unreplayed := slices.ContainsFunc(copies, func(c remoteCopy) bool { return c.Last > max(c.Applied, newest.Applied) })
	if unreplayed || 2*intactLogs <= cmp.Or(v.config.Voters(), s.cfg.Replicas) {
		missing("any writes after " + time.UnixMicro(newest.Now).UTC().Format(time.RFC3339) + " in store time")
	}
	return copies, nil
}

// salvaged is the source of a salvage's backup.
type salvaged struct {
	*state.Salvage
	id      uint64
	version int // the cluster version
}

func (s salvaged) Info(context.Context) (store.Info, error) {
	return store.Info{ID: s.id, Now: time.UnixMicro(s.Now), ClusterVersion: s.version}, nil
}

func (s salvaged) Export(_ context.Context, _ store.ExportQuery, yield func(store.Item) error) error {
	return kv.Guard(func() error { return s.Salvage.Export(yield) })
}

// checkSalvage fails unless a salvage is needed, and can finish on this node.
func (s *Store) checkSalvage(v *survey) error {
	switch {
	case s.dir == nil:
		return rpc.Errorf(rpc.FailedPrecondition, "a salvage needs the --addr of a node with a data directory")
	case v.any(func(r *report) bool { return r.Condition == opening }):
		return rpc.Errorf(rpc.Unavailable, "a node is still opening its copy; try again")
	case !v.any((*report).isDamaged), v.outage() == nil && !v.needsSalvage():
		return rpc.Errorf(rpc.FailedPrecondition, "the store has a whole copy, and needs no salvage; see 'meshnode doctor'")
	}
	free, total, _ := s.dir.cfg.FS.Space(s.cfg.Dir)
	for _, r := range v.reports {
		if r.Status != nil && total > 0 && r.Status.Bytes > free {
			return rpc.Errorf(rpc.ResourceExhausted, "%s lacks %d MiB for a second copy; grow its volume, or start a node with room, and use its --addr", s.node.Name(), (r.Status.Bytes-free)>>20+1)
		}
	}
	return nil
}

// salvage implements backup.SalvageFunc.
func (s *Store) salvage(ctx context.Context, w io.Writer, missing func(string)) error {
	select {
	case s.salvageLock <- struct{}{}:
		defer func() { <-s.salvageLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	v := s.surveyAll(ctx)
	if err := s.checkSalvage(v); err != nil {
		return err
	}
	copies, err := s.collectRemains(ctx, v, missing)
	if err != nil {
		return err
	}
	fsys, path := s.dir.cfg.FS, filepath.Join(s.cfg.Dir, replica.SalvageFile)
	_ = fsys.Remove(path)
	defer func() { _ = fsys.Remove(path) }()
	db, _, err := kv.Open(fsys, path)
	if err != nil {
		return err
	}
	defer db.Close()

	newest := copies[0]
	merged := &state.Salvage{DB: db, Now: newest.Now, Newest: newest, Unlocated: newest.Unlocated, Unproven: newest.Unproven, Missing: missing}
	for _, c := range copies[1:] {
		switch {
		case c.Unlocated: // It cannot tell that a range is complete.
		case c.IsCurrentFor(newest.Position):
			merged.Current = append(merged.Current, c)
		default:
			merged.Stale = append(merged.Stale, c)
		}
	}
	if err := merged.Merge(); err != nil {
		return err
	}
	return backup.Write(ctx, backup.WithBlocks(salvaged{merged, newest.Store, newest.Format - state.FormatOffset}, s.registers), w)
}
