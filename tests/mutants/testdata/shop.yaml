# Faults between features. Each must be found by the same search, which knows nothing about it.

- name: shop-restore-ends-sleeps-early
  why: A restore shifts the due times in the store, so those inside a journal seem to need nothing.
  package: entity/internal/simworkload
  test: TestShopSurvivesEverything
  tags: long
  reports: broke no-early-timers
  edits:
    - file: entity/internal/storage/storeclient/clock.go
      old: 'func (c *Client) DataTime(t time.Time) time.Time { clock := c.wallClock.Load()'
      new: 'func (c *Client) DataTime(t time.Time) time.Time { var clock *Clock'

- name: shop-aborted-canary-spreads
  why: A rollout concerns the owners of keys, and a participant is only borrowed.
  package: entity/internal/simworkload
  test: TestShopSurvivesEverything
  tags: long
  runs: 2
  reports: broke pauses-and-limits-hold
  edits:
    - file: entity/internal/kernel/runtime/rollout.go
      old: 'if schema <= r.input.Schema ||'
      new: 'if r.IsParticipant() || schema <= r.input.Schema ||'

- name: shop-users-choose-any-participant
  why: The policy checks the key of the called entity, which seems enough.
  package: entity/internal/simworkload
  test: TestShopSurvivesEverything
  tags: long
  reports: broke tenants-are-isolated
  edits:
    - file: internal/call/policy/policy.go
      old: 'participants = r.Keys'
      new: 'participants = []string{"*"}'

- name: shop-users-reach-internal-methods
  why: A method that the policy names seems to be meant for users.
  package: entity/internal/simworkload
  test: TestShopSurvivesEverything
  tags: long
  reports: broke tenants-are-isolated
  edits:
    - file: entity/internal/access/guard.go
      old: 'case m.Internal && !policy.IsApp(*caller):'
      new: 'case m.Internal && m.Query && !policy.IsApp(*caller):'

- name: shop-viewers-share-a-personal-result
  why: Viewers with the same request get the same result.
  package: entity/internal/simworkload
  test: TestShopSurvivesEverything
  tags: long
  reports: broke tenants-are-isolated
  edits:
    - file: entity/internal/kernel/runtime/query.go
      old: 'reads != nil && !r.IsChecking()'
      new: 'reads != nil && r.IsChecking()'

- name: shop-cancellation-ends-a-compensation
  why: A cancellation applies to whatever the run is doing.
  package: entity/internal/simworkload
  test: TestShopSurvivesEverything
  tags: long
  reports: broke stock-adds-up
  edits:
    - file: entity/internal/workflows/machine/cancel.go
      old: 'm.cancellation.requested && !o.Shield'
      new: 'm.cancellation.requested'

- name: shop-restored-start-gets-new-ids
  why: A random seed is unique, and the journal keeps it.
  package: entity/internal/simworkload
  test: TestShopSurvivesEverything
  tags: long
  reports: broke effects-have-one-id
  edits:
    - file: entity/internal/workflows/engine/methods.go
      old: 'if !ok { seed = rand.Text()'
      new: 'if ok || seed == "" { seed = rand.Text()'
