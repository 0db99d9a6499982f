package admin

// Warning is something that puts data at risk. Decide by its Type, because any version may reword its Text.
type Warning struct {
	Type WarningType `json:"type"`
	Node string      `json:"node,omitempty"` // the member that it concerns, if there is one
	Text string      `json:"text"`           // for an operator
}

// WarningType is the cause of a Warning, or of StoreStatusReply.Problem. Later versions may add types.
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
	// ReplicaAtRisk means that a voter of the built-in store is down or behind.
	ReplicaAtRisk WarningType = "replica_at_risk"
	// VotersMissing means that the built-in store has fewer voters than requested.
	VotersMissing WarningType = "voters_missing"
	// MajorityLost means that too few voters of the built-in store run to elect a leader.
	MajorityLost WarningType = "majority_lost"
	// TwoHistories means that the built-in store was recovered by force while its voters were running.
	TwoHistories WarningType = "two_histories"
	// ReplicaDamaged means that a voter's copy is damaged, and that another is whole.
	ReplicaDamaged WarningType = "replica_damaged"
	// NoWholeCopy means that all recent copies of the built-in store are damaged.
	NoWholeCopy WarningType = "no_whole_copy"
	// Salvaged means that an operator has stopped the damaged replicas, to merge them into a backup.
	Salvaged WarningType = "salvaged"
	// ScrubOverdue means that a copy has not been verified for two days, or could not be on request.
	ScrubOverdue WarningType = "scrub_overdue"
	// ReplicasDiverged means that copies of the built-in store have different contents after the same log entry.
	ReplicasDiverged WarningType = "replicas_diverged"
	// NotCompared means that some copy has missed the comparisons of two days, or one on request.
	NotCompared WarningType = "not_compared"
	// DiskFull means that a voter or the database lacks space.
	DiskFull WarningType = "disk_full"
	// ReadOnly means that the database rejects writes, as a standby does.
	ReadOnly WarningType = "read_only"
	// CredentialsRejected means that the database answers, but rejects a node's password or certificate.
	CredentialsRejected WarningType = "credentials_rejected"
	// NotInitialized means that no member knows a store.
	NotInitialized WarningType = "not_initialized"
	// Restoring means that a restore is in progress, or was interrupted.
	Restoring WarningType = "restoring"
)
