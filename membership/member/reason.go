package member

import "strings"

// Reason is why a member does not serve some of its services, or serves them only as a last resort.
type Reason uint8

// The reasons. Their values are bit positions on the wire, so add new ones at the end.
const (
	Standby          Reason = iota // the application has called SetNodeServing(false)
	Cordoned                       // an operator has drained the member
	ServiceDown                    // the application cannot serve a service now
	StoreUnavailable               // the layer above cannot serve a service now
	StoreMismatch                  // the layer above disagrees with the other members about a service
	Unreachable                    // no member can connect to this one
	CutOff                         // it cannot connect to any member either, so it cannot hand off its state
	Retired                        // it is leaving, and has nothing left of a service
	PacketLoss                     // its probes get lost
	Flapping                       // it has failed and returned repeatedly

	// ReasonCount is the number of reasons that this release knows.
	ReasonCount
)

var reasonNames = [ReasonCount]string{
	"standby", "cordoned", "service down", "store unavailable", "store mismatch", "unreachable", "cut off", "retired", "packet loss", "flapping",
}

// String returns the name that operators see.
func (r Reason) String() string { return reasonNames[r] }

// Reasons is a set of reasons. It may have bits of a later release.
type Reasons uint32

// With returns a copy of the set that has r.
func (s Reasons) With(r Reason) Reasons { return s | 1<<r }

// Has reports whether the set has r.
func (s Reasons) Has(r Reason) bool { return s&(1<<r) != 0 }

// Names returns the names of the known reasons in the set.
func (s Reasons) Names() (names []string) {
	for r := range ReasonCount {
		if s.Has(r) {
			names = append(names, r.String())
		}
	}
	return names
}

// String returns the names, separated by commas.
func (s Reasons) String() string { return strings.Join(s.Names(), ", ") }

// Level says which features a member supports that change the tables. A feature applies only while every member supports it.
// It cannot be a part of Meta.Protocol, which must be equal in a cluster.
type Level uint8

// The levels. Each includes the previous ones.
const (
	// BaseLevel is that of a member whose metadata has no room for more.
	BaseLevel Level = iota
	// DemotionLevel lets the tables demote members, and omit those whose exit is proved.
	DemotionLevel
	// RolloutLevel denies the demotions that would give the version of a rollout more than its percentage. It also keeps the
	// only two members from yielding their keys to each other while their link passes only UDP.
	RolloutLevel

	// NewestLevel is the highest level that this release supports.
	NewestLevel = RolloutLevel
)

// Level returns the level that all members support.
func (s *Snapshot) Level() Level {
	level := NewestLevel
	for i := range s.Members {
		level = min(level, s.Members[i].Level)
	}
	return level
}
