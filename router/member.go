package router

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
)

// Limits and defaults of members and parameters.
const (
	// DefaultPartitions is the number of partitions if Params.Partitions is 0.
	DefaultPartitions = 1 << 14

	// MinWeight is the smallest weight of a member, other than 0 for the default of 1.
	MinWeight = 0.1
	// MaxWeight is the largest weight of a member.
	MaxWeight = 100
	// MaxMembers is the largest number of members of a table.
	MaxMembers = 1 << 16

	minPartitions        = 1 << 4
	maxPartitions        = 1 << 20
	defaultSlackPermille = 50
	maxSlackPermille     = 1000
)

// Errors of New and Params.Validate. They are returned wrapped, with details.
var (

	// ErrPartitions means that the number of partitions is neither 0 nor a power of two from 16 to
	// 2^20.
	ErrPartitions = errors.New("router: invalid number of partitions")
	// ErrSlack means that the slack is not from 0 to 1000.
	ErrSlack = errors.New("router: slack out of range")

	errNoName         = errors.New("router: member without a name")
	errDuplicateName  = errors.New("router: duplicate member name")
	errWeight         = errors.New("router: weight out of range")
	errTooManyMembers = errors.New("router: too many members")
)

// thousandths is the unit of stored weights: 1000 is a weight of 1.
const thousandths = 1000

// Member is one process that can own partitions.
type Member struct {
	// Name identifies the member. It must not be empty and must be unique in the cluster. Names are
	// compared byte by byte.
	Name string
	// Zone names the failure domain of the member, such as a rack or a data centre. It may be
	// empty: all members without a zone share one.
	Zone string
	// Weight is the share of the member relative to others, from MinWeight to MaxWeight, rounded to
	// thousandths. 0 means 1.
	Weight float64
	// Demotion, unless it is zero, asks the table to give the member no partition. In a Member that a Table returns, it is zero
	// unless the table has granted that.
	Demotion Demotion
}

// Params are the settings that all members of a cluster must share. The zero value is ready to use
// and stands for the defaults.
type Params struct {
	// Partitions is the number of parts of the key space: a power of two from 16 to 2^20. 0 means
	// DefaultPartitions. Use at least a hundred partitions per member to get even shares.
	Partitions uint32
	// SlackPermille is how far a member may exceed its fair share of the partitions, in thousandths
	// of that share, from 1 to 1000. 0 means 50. Less slack balances better, but moves more
	// partitions when members change.
	SlackPermille int
}

// Validate returns nil if New accepts the parameters. Otherwise the error is [ErrPartitions] or
// [ErrSlack], with details.
func (p Params) Validate() error {
	if n := p.Partitions; n != 0 && (n < minPartitions || n > maxPartitions || bits.OnesCount32(n) != 1) {
		return fmt.Errorf("%w: %d is not a power of two from %d to %d", ErrPartitions, n, minPartitions, maxPartitions)
	}
	if s := p.SlackPermille; s < 0 || s > maxSlackPermille {
		return fmt.Errorf("%w: %d is not within 0 to %d permille", ErrSlack, s, maxSlackPermille)
	}
	return nil
}

// WithDefaults returns p with zeros replaced by the defaults.
func (p Params) WithDefaults() Params {
	p.Partitions = cmp.Or(p.Partitions, DefaultPartitions)
	p.SlackPermille = cmp.Or(p.SlackPermille, defaultSlackPermille)
	return p
}

// normalise returns a copy of members, sorted by name, with rounded weights and only the granted demotions. It also returns
// the weights in thousandths.
func normalise(members []Member) ([]Member, []uint32, error) {
	if len(members) > MaxMembers {
		return nil, nil, fmt.Errorf("%w: %d, at most %d", errTooManyMembers, len(members), MaxMembers)
	}
	sorted := slices.Clone(members)
	slices.SortFunc(sorted, byName)
	weights := make([]uint32, len(sorted))
	for i := range sorted {
		m := &sorted[i]
		if m.Name == "" {
			return nil, nil, fmt.Errorf("%w (zone %q, weight %v)", errNoName, m.Zone, m.Weight)
		}
		if i > 0 && m.Name == sorted[i-1].Name {
			return nil, nil, fmt.Errorf("%w: %q", errDuplicateName, m.Name)
		}
		w, ok := quantise(m.Weight)
		if !ok {
			return nil, nil, fmt.Errorf("%w: %q has %v, want 0 or %v to %v", errWeight, m.Name, m.Weight, MinWeight, MaxWeight)
		}
		weights[i] = w
		m.Weight = float64(w) / thousandths
	}
	limitDemotions(sorted)
	return sorted, weights, nil
}

// quantise returns a weight in thousandths, and whether it is in range.
func quantise(weight float64) (uint32, bool) {
	if weight == 0 {
		return thousandths, true
	}
	// The conversion stops the compiler from fusing the product with the operation that follows.
	scaled := math.Round(float64(weight * thousandths))
	if !(scaled >= MinWeight*thousandths && scaled <= MaxWeight*thousandths) {
		return 0, false
	}
	return uint32(scaled), true
}
