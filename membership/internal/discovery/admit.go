package discovery

import (
	"fmt"
	"strings"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/internal/swim"
)

// CheckMerge returns an error if a peer's member list contains an incompatible member. It also
// rejects a name that a live member has at another address, if either side is a single node. Two
// larger groups merge regardless, because a partition with one duplicate name must heal; conflict
// resolution then stops the younger process.
func (c *Controller) CheckMerge(states []swim.Node) error {
	alone := c.roster.Others(c.cfg.Name) == 0
	for i := range states {
		s := &states[i]
		if !s.Live() {
			continue
		}
		if _, err := c.CheckCompatible(s.Name, s.Meta); err != nil {
			return err
		}
		known, ok := c.roster.Get(s.Name)
		if ok && known.Addr != s.Addr && (len(states) == 1 || alone) {
			return fmt.Errorf("%w: %q at %v is known at %v", errDuplicate, s.Name, s.Addr, known.Addr)
		}
	}
	return nil
}

// CheckCompatible decodes a member's metadata and checks that its protocol version and table
// parameters match this node's. Errors: ErrBadMeta, ErrProtocolMismatch, ErrParamsMismatch.
func (c *Controller) CheckCompatible(name string, encoded []byte) (membership.Meta, error) {
	meta, err := membership.DecodeMeta(encoded)
	// The version comes first, because another version may define the rest differently.
	if own := c.cfg.Meta.Protocol; meta.Protocol != own && (err == nil || meta.Protocol != 0) {
		return meta, fmt.Errorf("%w: member %q speaks protocol %d, this node protocol %d; run the same release on all nodes",
			membership.ErrProtocolMismatch, name, meta.Protocol, own)
	}
	if err != nil {
		return meta, fmt.Errorf("member %q: %w", name, err)
	}
	if meta.Params != c.cfg.Meta.Params {
		return meta, fmt.Errorf("%w: member %q has %s", membership.ErrParamsMismatch, name, paramsDiff(meta.Params, c.cfg.Meta.Params))
	}
	return meta, nil
}

// paramsDiff describes how p differs from this node's parameters.
func paramsDiff(p, own membership.TableParams) string {
	var parts []string
	if p.Partitions != own.Partitions {
		parts = append(parts, fmt.Sprintf("%d partitions, this node %d", p.Partitions, own.Partitions))
	}
	if p.SlackPermille != own.SlackPermille {
		parts = append(parts, fmt.Sprintf("a slack of %d‰, this node %d‰", p.SlackPermille, own.SlackPermille))
	}
	return strings.Join(parts, "; ")
}
