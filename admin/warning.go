package admin

// Warning is something that puts data at risk. Decide by its Type, because any version may reword its Text.
type Warning struct {
	Type WarningType `json:"type"`
	Node string      `json:"node,omitempty"` // the member that it concerns, if there is one
	Text string      `json:"text"`           // for an operator
}

// WarningType is the cause of a Warning. Later versions may add types.
type WarningType string

// The types of warnings.
const (
	// StoreMismatch means that a member disagrees with others about where data is kept, or cannot use the store that they use.
	StoreMismatch WarningType = "store_mismatch"
	// MemberIsolated means that a member has lost its cluster, so that it may not know the store.
	MemberIsolated WarningType = "member_isolated"
	// MemberSilent means that a member does not answer, so that its store and its clock are unknown.
	MemberSilent WarningType = "member_silent"
	// ClocksUnconfirmed means that the wall clocks have leapt ahead, or may have; see StoreConfirmTime.
	ClocksUnconfirmed WarningType = "clocks_unconfirmed"
	// CommitsLost means that the store lacks commits that a member had seen.
	CommitsLost WarningType = "commits_lost"
	// ReplicaAtRisk means that a voter of the built-in store has a problem, such as a full disk.
	ReplicaAtRisk WarningType = "replica_at_risk"
	// VotersMissing means that the built-in store has fewer voters than requested.
	VotersMissing WarningType = "voters_missing"
)
