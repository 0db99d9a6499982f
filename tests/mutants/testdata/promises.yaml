# Mutants of what plain keyed calls promise. A test that aims at each must detect it, and for most also the random search.

- name: no-lease
  why: A canceled attempt seems to be harmless, because it is idempotent.
  package: sim
  test: TestAbandonedAttemptsUndoNoWrite
  reports: want 3
  edits: &no-lease
    - file: node/internal/caller/attempt.go
      old: req.Retriable = needsLease(cc)
      new: req.Retriable = false

- name: no-lease-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke no-late-attempts
  edits: *no-lease

- name: retry-overtakes
  why: The abandoned attempt is canceled, so its handler seems to have ended.
  package: sim
  test: TestRetryWaitsForItsRunningAttempt
  reports: the value is 2
  edits:
    - file: node/internal/caller/attempt.go
      old: m.Replaces = rpcstate.OfCall(cc.call).Replaces
      new: m.Replaces = nil

- name: silent-takeover
  why: An owner's memory seems to stay valid for as long as its process runs.
  package: sim
  test: TestEpochChangesOnlyIfAnotherNodeHasServed
  reports: the epoch of
  edits: &silent-takeover
    - file: node/internal/epoch/tracker.go
      old: (*all)[partition].Store(nil)
      new: ''

- name: silent-takeover-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke epochs-bound-staleness
  edits: *silent-takeover

- name: handoff-needs-its-link
  why: Only keyed calls seem to need a relay.
  package: sim
  test: TestCutLinkStopsNoHandoff
  reports: DeadlineExceeded|Unavailable
  edits: &handoff-needs-its-link
    - file: node/internal/caller/attempt.go
      old: conn, err := s.router.Links.Connect(bounded, t.peer, to, dialPolicy(cc, t))
      new: |-
        if spec := cc.call.Spec; spec == handoff.Push.Spec() || spec == handoff.Confirm.Spec() {
          return to.Conn(bounded)
        }
        conn, err := s.router.Links.Connect(bounded, t.peer, to, dialPolicy(cc, t))

- name: handoff-needs-its-link-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke (reachable-servers-answer|state-follows-keys)
  edits: *handoff-needs-its-link

- name: dialing-proves-reachable-inbound
  why: A node that can call its peers seems to be reachable.
  package: sim
  test: TestMemberThatNobodyCanDialHandsOffItsKeys
  reports: the servers are
  edits:
    - file: node/internal/routing/isolation.go
      old: return linkOutbound
      new: return linkBothWays

- name: damping-removes-the-server
  why: A flapping member seems to be of no use.
  package: sim
  test: TestDampingLeavesAServiceItsLastServer
  reports: 200 keys
  edits: &damping-removes-the-server
    - file: node/internal/announce/announcement.go
      old: 'member.Flapping:         {effect: demotes}'
      new: 'member.Flapping:         {effect: entersStandby}'

- name: damping-removes-the-server-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke (reachable-servers-answer|most-servers-serve|quorums-answer)
  edits: *damping-removes-the-server

- name: dead-service-is-unknown
  why: A service without a member looks like one that never had one.
  package: sim
  test: TestDeadServiceAndDeadPeerAreUnavailable
  reports: Unimplemented
  edits: &dead-service-is-unknown
    - file: node/internal/routing/ready.go
      old: return ok && time.Since(since) < orphanMemory
      new: return ok && time.Since(since) < 0

- name: dead-service-is-unknown-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke outages-return-unavailable
  edits: *dead-service-is-unknown

- name: follow-needs-a-handoff
  why: The gate of a handoff seems to end all streams that must move.
  package: sim
  test: TestFollowMovesWithoutAHandoff
  reports: receives from
  edits: &follow-needs-a-handoff
    - file: node/internal/server/stream.go
      old: resumable && key.Keyed && !hasGate {
      new: resumable && key.Keyed && !hasGate && false {

- name: follow-needs-a-handoff-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke (streams-follow-keys|state-follows-keys)
  edits: *follow-needs-a-handoff

- name: verdicts-are-gossiped
  why: It is what memberlist does.
  package: sim
  test: TestHealingEvictsNoHealthyMember
  runs: 5
  reports: has dropped
  edits: &verdicts-are-gossiped
    - file: membership/internal/swim/delegate.go
      old: c.list.suspectInsteadOfDead(n)
      new: ''

- name: verdicts-are-gossiped-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke no-false-eviction
  edits: *verdicts-are-gossiped

- name: shard-ignores-held-keys
  why: The previous owner has already canceled them.
  package: node/shard
  test: TestStuckFunctionHoldsOnlyItsKey
  reports: ran twice at once
  edits:
    - file: node/shard/claims.go
      old: if len(held) > 0 {
      new: if len(held) < 0 {

- name: shard-opens-without-confirmations
  why: The table names only one owner.
  package: node/shard
  test: TestKeysRunOnceThroughJoinsLeavesAndRestarts
  reports: ran twice at once
  edits:
    - file: node/shard/claims.go
      old: if len(c.unconfirmed) > 0 ||
      new: if len(c.unconfirmed) < 0 ||

- name: quorum-cancels-the-third-call
  why: Nobody waits for it.
  package: sim
  test: TestThirdCallGoesOnAfterTheQuorum
  reports: the third write
  edits:
    - file: rpc/gather.go
      old: defer cancel(rpcstate.ErrDetached)
      new: defer cancel(nil)

- name: any-dial-error-proves-exit
  why: A dial that fails at once seems to have been refused.
  package: sim
  test: TestRetryWaitsForItsLeaseAfterALocalDialError
  reports: want a success after the lease
  edits:
    - file: node/internal/routing/ping.go
      old: 'case sockerr.IsRefused(err),'
      new: 'case !rpcwire.IsTimeout(err),'

- name: hedge-ignores-relay
  why: An owner without a direct link seems dead.
  package: sim
  test: TestHedgeTakesARelayedOwnerForAlive
  reports: with 1 hedges
  edits:
    - file: node/internal/caller/hedge.go
      old: 'alive := state.IsReachable()'
      new: 'alive := state.String() == "Direct"'

- name: two-servers-need-a-third
  why: Every takeover seems to need a confirmation.
  package: sim
  test: TestSecondOfTwoServersTakesOverAfterACrash
  reports: calls took|DeadlineExceeded
  edits:
    - file: node/internal/caller/failover.go
      old: 'case servers == 2 &&'
      new: 'case servers == 1 &&'

- name: refusal-needs-no-relay
  why: Only a dead process seems to refuse connections.
  package: sim
  test: TestFirewallThatRefusesConnectionsCausesNoTakeover
  reports: want 1
  edits:
    - file: node/internal/caller/failover.go
      old: 'owner.Peer, mux.TryRelays)'
      new: 'owner.Peer, mux.DialBriefly)'

- name: lossy-member-stays
  why: A member that gossips seems fit to serve.
  package: sim
  test: TestLossyMemberGivesUpItsKeysAndReturns
  reports: calls took|DeadlineExceeded
  edits:
    - file: membership/gossip/loss.go
      old: 'OnLoss(percent > 0)'
      new: 'OnLoss(percent > 100)'

- name: loss-needs-no-reports
  why: Loss on all links seems to be the fault of this member.
  package: sim
  test: TestOtherFaultsAreNotTakenForLossOrAWrongMTU
  reports: blames itself
  edits:
    - file: membership/internal/loss/detector.go
      old: 'case d.percent == 0 && peersAreClean(lossy):'
      new: 'case d.percent == 0:'

- name: suspicion-is-sent-once
  why: Gossip seems to repeat it often enough.
  package: sim
  test: TestShortOutageLosesNoState
  reports: the servers are|want 1
  edits: &suspicion-is-sent-once
    - file: membership/gossip/suspect.go
      old: 'resends.add(suspect)'
      new: '_ = suspect'

- name: suspicion-is-sent-once-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke (no-false-eviction|state-follows-keys|shard-)
  edits: *suspicion-is-sent-once

- name: dead-members-get-leases
  why: A member that can call seems to be alive.
  package: node/shard
  test: TestNodeWithOnlyItsOpenConnectionsRunsNoKeyTwice
  reports: ran twice at once
  edits: &dead-members-get-leases
    - file: node/shard/quorum.go
      old: 'if isGranted {'
      new: 'if isGranted || to.boot != 0 {'

- name: dead-members-get-leases-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke shard-keys-run-once
  edits: *dead-members-get-leases

- name: loss-removes-the-server
  why: A lossy member seems to be of no use.
  package: sim
  test: TestDemotedReplicaKeepsAQuorumAfterACrash
  reports: it is demoted|quorum
  edits: &loss-removes-the-server
    - file: node/internal/announce/announcement.go
      old: '{effect: demotes, sparesState: true}'
      new: '{effect: marksDown, sparesState: true}'

- name: loss-removes-the-server-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke (quorums-answer|most-servers-serve)
  edits: *loss-removes-the-server

- name: epochs-last-forever
  why: Every node that serves a key seems to say so.
  package: sim
  test: TestNoEpochOutlastsItsLifetime
  reports: epochs have ended
  edits: &epochs-last-forever
    - file: node/internal/epoch/tracker.go
      old: 'if t.cfg.Lifetime > 0 &&'
      new: 'if t.cfg.Lifetime < -1 &&'

- name: epochs-last-forever-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke epochs-bound-staleness
  edits: *epochs-last-forever

- name: each-refutation-ends-all-epochs
  why: A suspected node may have been removed.
  package: sim
  test: TestLossyMemberThatServesNothingCausesNoMisses
  reports: reads miss
  edits: &each-refutation-ends-all-epochs
    - file: membership/gossip/pause.go
      old: 'return s.hasEnded.Swap(false) ||'
      new: 'return limit > 0 ||'

- name: each-refutation-ends-all-epochs-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke epochs-last
  edits: *each-refutation-ends-all-epochs

- name: refusal-proves-an-exit
  why: Only a dead process seems to refuse connections.
  package: sim
  test: TestServerWithADeadSidecarTakesOverNothing
  reports: key of a live server
  edits: &refusal-proves-an-exit
    - file: node/internal/routing/exit.go
      old: 'if err != nil || ls.cfg.External {'
      new: 'if err != nil || ls.cfg != nil {'

- name: refusal-proves-an-exit-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke (no-lone-takeover|no-late-attempts)
  edits: *refusal-proves-an-exit

- name: priorities-end-at-the-queue
  why: Each queue seems to need only its own order.
  package: internal/traffic/admission
  test: TestPrioritiesHoldAcrossQueuesAndSenders
  reports: critical calls wait
  edits: &priorities-end-at-the-queue
    - file: internal/traffic/admission/memory.go
      old: 'if b.queue != w.queue && b.queue.bytes-taken[b.queue] <= guaranteedBytes {'
      new: 'if b.queue != w.queue {'

- name: priorities-end-at-the-queue-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke priorities-hold
  edits: *priorities-end-at-the-queue

- name: any-close-starts-a-proof
  why: A refused dial, unanswered pings and a second member seem to be enough.
  package: sim
  test: TestNoSingleFaultProvesAnExit
  reports: omitted a live process
  edits: &any-close-starts-a-proof
    - file: transport/mux/close.go
      old: notify != nil && c.isOrderlyClose(err) {
      new: notify != nil {

- name: any-close-starts-a-proof-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke no-false-exit
  edits: *any-close-starts-a-proof

- name: first-key-decides
  why: The caller has already grouped the items by their owner.
  package: sim
  test: TestBatchFromAStaleTableRunsOnlyOnOwners
  reports: ran on
  edits: &first-key-decides
    - file: node/internal/server/batch.go
      old: if r.view.Of(service).Table.Owner(partition) != r.executor.name {
      new: if len(r.admitted) == 0 && r.view.Of(service).Table.Owner(partition) != r.executor.name {

- name: first-key-decides-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke keys-run-on-their-owner
  edits: *first-key-decides

- name: replies-confirm-nothing
  why: The other member's own call seems to be its report.
  package: sim
  test: TestShardKeysRunAgainAtOnceAfterACrashUnlessTheyHaveAQuorum
  reports: want at most
  edits:
    - file: node/internal/exit/prover.go
      old: 'a.apply(proof.confirmed)'
      new: '_ = a'

- name: exit-waits-for-gossip
  why: The suspicion seems to be enough.
  package: sim
  test: TestHandoffServiceRecoversAtOnceAfterACrash
  reports: want at most
  edits: &exit-waits-for-gossip
    - file: node/internal/routing/omission.go
      old: 'if pl.cfg.Stateful == nil ||'
      new: 'if pl.cfg.Stateful != nil ||'

- name: entities-wait-for-gossip
  why: As above.
  package: entity
  test: TestInMemoryEntitiesRecoverAtOnceAfterACrash
  reports: want at most
  edits: *exit-waits-for-gossip

- name: regrouped-items-start-over
  why: A new call seems to have no history.
  package: sim
  test: TestCrashFailsOnlyItemsThatMayHaveRunAndAreNotIdempotent
  reports: know that they are retries
  edits:
    - file: node/internal/caller/batchrequest.go
      old: 'cc.route.repeats = past.repeats'
      new: 'cc.route.repeats = 0'

- name: restart-forgets-leases
  why: A new process has granted no lease.
  package: node/shard
  test: TestRestartOfAGranterRunsNoKeyTwice
  reports: ran twice at once
  edits: &restart-forgets-leases
    - file: node/shard/quorum.go
      old: '.Add(leaseLength(shared.leases.longest))'
      new: '.Add(0)'

- name: restart-forgets-leases-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke shard-keys-run-once
  edits: *restart-forgets-leases

- name: late-answers-end-no-silence
  why: The next round of pings follows soon.
  package: sim
  test: TestStallBesideADeadSidecarLeavesNoTakeoverAndNoStaleCache
  reports: key of a server that answers
  edits: &late-answers-end-no-silence
    - file: node/internal/routing/exit.go
      old: 'go ls.keepPinging(p, round)'
      new: ''

- name: late-answers-end-no-silence-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke no-lone-takeover
  edits: *late-answers-end-no-silence

- name: notices-need-a-connection
  why: An owner that no connection reaches seems to serve nothing.
  package: sim
  test: TestStallBesideADeadSidecarEndsTheEpochsOfManyPartitions
  reports: is stale
  edits: &notices-need-a-connection
    - file: node/internal/epoch/notice.go
      old: 't.sendDatagram(to)'
      new: ''

- name: notices-need-a-connection-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke epochs-bound-staleness
  edits: *notices-need-a-connection

- name: follow-has-no-limit
  why: A follower is meant to outlast crashes.
  package: sim
  test: TestFollowEndsAfterItHasCrashedThreeMembers
  reports: processes went down
  edits:
    - file: node/internal/caller/streak.go
      old: 'streak.Add(server.Name, server.Boot)'
      new: ''

- name: old-streams-count-as-poison
  why: The crash has broken them too.
  package: sim
  test: TestInnocentFollowerOutlastsAPoisonFollower
  reports: nodes crashed while serving
  edits:
    - file: node/internal/caller/streak.go
      old: 'outlastedWindow.Store(ended.Err() == nil)'
      new: 'outlastedWindow.Store(false)'

- name: any-broken-open-counts-as-poison
  why: A reset and a refused dial look like a crash.
  package: sim
  test: TestFollowOutlastsAFirewallThatRejectsEverything
  reports: nodes crashed while serving
  edits:
    - file: node/internal/caller/streak.go
      old: 'errors.Is(cause, io.EOF) ||'
      new: 'cause != nil ||'

- name: later-items-overtake
  why: A request that has failed seems to have ended.
  package: sim
  test: TestUnknownOutcomeFailsTheLaterItemsOfItsKey
  reports: the items ran as
  edits: &later-items-overtake
    - file: node/internal/caller/batchsend.go
      old: cause != nil && mayStillRun(call, cause) {
      new: cause != nil && false {

- name: later-items-overtake-by-search
  why: As above.
  package: sim/runner
  test: TestMeshKeepsItsPromises
  tags: long
  reports: broke batch-items-keep-order
  edits: *later-items-overtake

- name: group-waits-for-its-first-key
  why: The partitions of one owner seem to open together.
  package: sim
  test: TestHeldPartitionDelaysNoItemOfAnother
  reports: items of other partitions have failed
  edits:
    - file: node/internal/server/batchgate.go
      old: return AwaitPartition(brief, v, opened) != nil && wait > 0
      new: return AwaitPartition(brief, v, opened) != nil && wait < 0

- name: bridged-member-refutes-once
  why: The exchange seems to carry each refutation.
  package: sim
  test: TestShortOutagesOfItsOnlyBridgeEvictNoMember
  reports: want 8
  edits:
    - file: membership/gossip/bridge.go
      old: c.announceAs(refuted)
      new: ''

- name: suspicions-go-only-directly
  why: A bridge seems to gossip each suspicion that it hears.
  package: sim
  test: TestShortOutagesOfItsOnlyBridgeEvictNoMember
  runs: 5
  reports: want 3
  edits:
    - file: membership/gossip/loss.go
      old: d.c.passOnSuspicion(b[1:])
      new: ''

- name: silent-bridge-is-given-up
  why: A node that hears nobody seems to have no bridge.
  package: sim
  test: TestShortOutagesOfItsOnlyBridgeEvictNoMember
  reports: want 8
  edits:
    - file: membership/gossip/bridge.go
      old: answers == 0 && (round == 0 || lacksUDP)
      new: answers == 0 || lacksUDP

- name: bridge-exchange-is-awaited
  why: An exchange seems to take one round trip.
  package: sim
  test: TestShortOutagesOfItsOnlyBridgeEvictNoMember
  runs: 10
  reports: want 8
  edits:
    - file: membership/gossip/bridge.go
      old: c.exchangeWith(m, exchanges)
      new: c.exchangeWith(m, exchanges); c.pushPullNode(m)

- name: announcement-hides-a-reconnect
  why: A member that was declared dead seems to refute that when it returns.
  package: membership/gossip
  test: TestBridgedMemberNoticesThatItWasCutOff
  reports: OnReconnect
  edits:
    - file: membership/gossip/bridge.go
      old: c.reportReconnect()
      new: ''
