// Package storetest is the conformance suite for implementations of store.Store.
package storetest

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// Run checks an implementation against the contract in package store. It calls open once per
// subtest, for an empty store that nothing else uses; open registers any cleanup with its t. The
// subtests run one at a time and in real time, and wait about half a second in total.
//
// Run cannot check durability, the cost of an operation, or the behavior of a store whose database fails. See
// RunClaimCost.
func Run(t *testing.T, open func(t *testing.T) store.Store) {
	for _, c := range testCases() {
		t.Run(c.name, func(t *testing.T) { c.run(t, open(t)) })
	}
}

// caseTimeout limits one test case, so that a store that deadlocks fails it.
const caseTimeout = 5 * time.Minute

type testCase struct {
	name string
	test func(*harness)
}

func (c testCase) run(t reporter, s store.Store) {
	ctx, cancel := context.WithTimeout(context.Background(), caseTimeout)
	defer cancel()
	h := &harness{t: t, s: s, ctx: ctx, cancel: cancel}
	h.guard(func() { c.test(h) })
}

func testCases() []testCase { return append(sequentialCases(), concurrentCases()...) }

func sequentialCases() []testCase {
	return []testCase{
		{"EmptyStore", testEmptyStore},
		{"Clock", testClock},
		{"ClusterVersionOnlyRises", testClusterVersion},
		{"CanceledContext", testCanceledContext},
		{"State", testState},
		{"Operations", testOperations},
		{"Versions", testVersions},
		{"LoadSelectsOneRecord", testLoadSelectsOneRecord},
		{"Results", testResults},
		{"ResultExpiry", testResultExpiry},
		{"EraseResults", testEraseResults},
		{"EraseMessage", testEraseMessage},
		{"Scan", testScan},
		{"RowQueries", testRowQueries},
		{"RowPages", testRowPages},
		{"Discard", testDiscard},
		{"DeleteAndRecreate", testDeleteAndRecreate},
		{"Find", testFind},
		{"IndexCoverage", testIndexCoverage},
		{"LargestRowsAndIndexes", testLargestRowsAndIndexes},
		{"ArbitraryBytes", testArbitraryBytes},
		{"ExtremeValues", testExtremeValues},
		{"NoSharedMemory", testNoSharedMemory},
		{"InvalidTransactionInBatch", testInvalidTransactionInBatch},
		{"ConflictChangesNothing", testConflictChangesNothing},
		{"ConflictsWithinBatch", testConflictsWithinBatch},
		{"OrderWithinTransaction", testOrderWithinTransaction},
		{"SeveralEntities", testSeveralEntities},
		{"Send", testSend},
		{"Timers", testTimers},
		{"MessagesByTarget", testMessagesByTarget},
		{"Updates", testUpdates},
		{"Retention", testRetention},
		{"UpdateOfDeliveredMessage", testUpdateOfDeliveredMessage},
		{"Claim", testClaim},
		{"ClaimSelectsKinds", testClaimSelectsKinds},
		{"KindsTakeTurns", testKindsTakeTurns},
		{"TurnsContinueAcrossClaims", testTurnsContinueAcrossClaims},
		{"ClaimBoundsBytes", testClaimBoundsBytes},
		{"ClaimReachesManyKinds", testClaimReachesManyKinds},
		{"LeaseExpiry", testLeaseExpiry},
		{"UnattemptedClaim", testUnattemptedClaim},
		{"Ordering", testOrdering},
		{"MessageQueries", testMessageQueries},
		{"Backlog", testBacklog},
		{"BacklogSaturates", testBacklogSaturates},
		{"BacklogByKind", testBacklogByKind},
		{"Export", testExport},
		{"ExportStops", testExportStops},
		{"ExportIsSnapshot", testExportIsSnapshot},
		{"MatchesReference", testMatchesReference},
	}
}

func concurrentCases() []testCase {
	return []testCase{
		{"ConcurrentExport", testConcurrentExport},
		{"ConcurrentIncrements", testConcurrentIncrements},
		{"ConcurrentDuplicates", testConcurrentDuplicates},
		{"ConcurrentDeleteAndTimer", testConcurrentDeleteAndTimer},
		{"SameInstant", testSameInstant},
		{"WriteSkew", testWriteSkew},
		{"ConcurrentReindex", testConcurrentReindex},
		{"ReadsDescribeOneInstant", testReadsDescribeOneInstant},
		{"ConcurrentClaims", testConcurrentClaims},
		{"ConcurrentSendAndCompletion", testConcurrentSendAndCompletion},
		{"ConcurrentOrderedDelivery", testConcurrentOrderedDelivery},
	}
}
