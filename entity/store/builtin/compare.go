package builtin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// A checksum shows that a replica still has what it wrote. A comparison shows that all replicas have written the same:
//
//  1. A node commits a state.Compare entry. Each replica hashes a bounded range when it applies that.
//  2. The node collects the digests. If they differ, it collects the hashes of the items, to name them.
//  3. It goes on after that range, and finally saves the result in the store.
//
// Nothing is repaired, because a majority may share a bug.

const (
	digestTimeout  = 10 * time.Second
	maxDifferences = 10
	// comparisonTries is how often per scrub interval the leader checks whether a comparison is due.
	comparisonTries = 24
)

var digestStream = rpc.NewStream[[]byte, []byte]("mesh.StoreDigest", rpc.Requires(rpc.RoleAdmin))

type digestRequest struct {
	Entry     []byte // see replica.Replica.Digest
	WithItems bool
}

// comparison is the state of sysrecord.Comparison.
//
// Invariant: only a pass in which every voter has answered clears Differences.
type comparison struct {
	Since       time.Time // the store time of the latest such pass, or else of the first attempt
	Differences []string  // some of them
	Missing     []string  // why the latest pass was incomplete

	version store.Version
	age     time.Duration // of Since
}

func (s *Store) serveDigest(ctx context.Context, _ string, b blobs) error {
	var req digestRequest
	if data, err := b.recv(); err != nil || rpc.Decode(data, &req) != nil {
		return cmp.Or(err, state.ErrMalformed)
	}
	r := s.dir.current()
	if r == nil {
		return rpc.Errorf(rpc.Unavailable, "its replica does not run")
	}
	d, err := r.Digest(ctx, req.Entry)
	if err != nil {
		return rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	if !req.WithItems {
		d.Items = nil
	}
	data, _ := rpc.Encode(nil, &d) // It has only strings and numbers.
	return b.send(data)
}

// loadComparison returns nil while the cluster version allows none.
func (s *Store) loadComparison(ctx context.Context) (*comparison, error) {
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	info, err := s.Info(ctx)
	if err != nil || info.ClusterVersion < clusterversion.ReplicaComparison {
		return nil, err
	}
	values, err := sysrecord.Load(ctx, s, sysrecord.Comparison)
	if err != nil {
		return nil, err
	}
	c := &comparison{Since: info.Now, version: values[0].Record.Version}
	_ = json.Unmarshal(values[0].Record.State, c) // It is empty before the first pass.
	c.age = info.Now.Sub(c.Since)
	return c, nil
}

// compareDaily compares the replicas whenever this node leads, and that is due.
func (s *Store) compareDaily() {
	for pause.Sleep(s.ctx, s.scrubInterval/comparisonTries) {
		r := s.dir.current()
		if r == nil || !r.Status().Leads() {
			continue
		}
		if c, _ := s.loadComparison(s.ctx); c != nil && (c.version == 0 || c.age >= s.scrubInterval || len(c.Missing) > 0) {
			s.compare(s.ctx, c, r.Yielding())
		}
	}
}

// compare makes a pass, and saves its result in c and in the store.
func (s *Store) compare(ctx context.Context, c *comparison, cooldown func()) {
	p := &pass{store: s}
	for _, m := range s.survey(ctx).config.Members {
		if m.Votes() {
			p.voters = append(p.voters, m)
		}
	}
	if len(p.voters) == 0 {
		p.missing = []string{"no voter has answered"}
	}
	for from := p.step(ctx, ""); from != ""; from = p.step(ctx, from) {
		cooldown()
	}
	c.Missing = p.missing
	if len(p.missing) == 0 {
		c.Since = c.Since.Add(c.age)
		c.age = 0
	}
	if len(p.missing) == 0 || len(p.differences) > 0 {
		c.Differences = p.differences
	}
	if len(p.differences) > 0 {
		s.log.Error().Strs("differences", p.differences).Msg("the replicas of the store have diverged")
	}
	s.saveComparison(ctx, c)
}

// saveComparison gives way to a pass that has ended meanwhile, unless only c has differences. If it fails, the next pass is due.
func (s *Store) saveComparison(ctx context.Context, c *comparison) {
	data, _ := json.Marshal(c) // It cannot fail.
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	for version := c.version; ; {
		_, _ = s.Commit(ctx, []store.Txn{sysrecord.Comparison.Put(version, data)})
		saved, _ := s.loadComparison(ctx)
		if saved == nil || saved.version == version || len(saved.Differences) > 0 || len(c.Differences) == 0 {
			return
		}
		version = saved.version
	}
}

// pass is a comparison in progress.
type pass struct {
	store       *Store
	voters      []roster.Member // that have answered so far
	differences []string
	missing     []string
}

// step compares the range that begins at a key. It returns the next key, or "" at the end.
func (p *pass) step(ctx context.Context, from string) (next string) {
	committing, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	reply, err := p.store.call(committing, &state.Request{Op: state.Compare, From: from})
	if err != nil {
		p.missing = append(p.missing, err.Error())
		return ""
	}
	sums := map[uint64]bool{}
	for _, d := range p.collect(ctx, digestRequest{Entry: reply.Piece}) {
		sums[d.Sum] = true
		if d.Next != "" { // The ranges of diverged replicas may end differently.
			next = min(cmp.Or(next, d.Next), d.Next)
		}
	}
	if len(sums) > 1 && len(p.differences) < maxDifferences {
		p.differences = append(p.differences, differences(p.collect(ctx, digestRequest{reply.Piece, true}), next)...)
		p.differences = p.differences[:min(len(p.differences), maxDifferences)]
	}
	return next
}

// collect returns the digests by node. It moves the voters that give none to p.missing.
func (p *pass) collect(ctx context.Context, req digestRequest) map[string]state.Digest {
	request, _ := rpc.Encode(nil, &req) // It cannot fail.
	digests := map[string]state.Digest{}
	p.voters = slices.DeleteFunc(p.voters, func(m roster.Member) bool {
		ctx, cancel := context.WithTimeout(ctx, digestTimeout)
		defer cancel()
		var d state.Digest
		err := p.store.mesh.stream(ctx, digestStream, m.Node, request, nil, func(data []byte) error { return rpc.Decode(data, &d) })
		if err != nil {
			p.missing = append(p.missing, fmt.Sprintf("%s: %.200s", m.Node, rpc.AsError(err).Message))
		} else {
			digests[m.Node] = d
		}
		return err != nil
	})
	return digests
}

// differences describes the keys before end on which the replicas disagree, such as `the entity cart "a" (x, y against z)`.
// An empty end means all keys.
func differences(digests map[string]state.Digest, end string) (found []string) {
	all := map[string]uint64{}
	for _, d := range digests {
		maps.Copy(all, d.Items)
	}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		sides := map[uint64]string{}
		for _, node := range slices.Sorted(maps.Keys(digests)) {
			hash := digests[node].Items[key]
			sides[hash] = strings.TrimPrefix(sides[hash]+", "+node, ", ")
		}
		if len(sides) > 1 && (end == "" || key < end) {
			found = append(found, fmt.Sprintf("%s (%s)", state.DescribeKey(key), strings.Join(slices.Sorted(maps.Values(sides)), " against ")))
		}
	}
	return found
}

// warnings reports an incomplete pass once no complete one is younger than maxAge. c may be nil.
func (c *comparison) warnings(maxAge time.Duration) (all []admin.Warning) {
	if c == nil {
		return nil
	}
	if len(c.Differences) > 0 {
		all = append(all, admin.Warning{Type: admin.ReplicasDiverged, Text: "the copies differ in " + strings.Join(c.Differences, "; ")})
	}
	if len(c.Missing) > 0 && c.age >= maxAge {
		all = append(all, admin.Warning{Type: admin.NotCompared, Text: "not all copies were compared: " + strings.Join(c.Missing, "; ")})
	}
	return all
}

// savedWarnings returns those of the latest comparison, unless the store does not answer soon.
func (s *Store) savedWarnings(ctx context.Context) []admin.Warning {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ElectionTimeout)
	defer cancel()
	c, _ := s.loadComparison(ctx)
	warnings := c.warnings(2 * s.scrubInterval)
	info, isCall := rpc.InfoFrom(ctx)
	for i, w := range warnings {
		if w.Type == admin.ReplicasDiverged && isCall && info.Caller.Role < rpc.RoleAdmin { // it names keys
			warnings[i].Text = "the copies differ; the details require the role admin"
		}
	}
	return warnings
}

// compareNow makes a pass at full speed, and returns its warnings.
func (s *Store) compareNow(ctx context.Context) []admin.Warning {
	c, err := s.loadComparison(ctx)
	if err != nil {
		c = &comparison{Missing: []string{err.Error()}}
	} else if c != nil {
		s.compare(ctx, c, func() {})
	}
	return c.warnings(0)
}
