// Package router decides which member of a cluster owns a key.
//
// A [Table] divides the key space into a fixed number of partitions. Each partition has one primary
// owner and an ordered list of fallback owners. [New] computes the table from the set of members
// and a few parameters, and from nothing else. Processes that agree on these inputs therefore agree on
// every owner, with no coordinator between them:
//
//	table, err := router.New([]router.Member{
//		{Name: "a", Zone: "eu-1"},
//		{Name: "b", Zone: "eu-2"},
//		{Name: "c", Zone: "eu-3", Weight: 2},
//	}, router.Params{})
//	if err != nil {
//		return err
//	}
//	partition, owner := table.Lookup("user/42")
//	owners := table.Owners(partition, 3, nil) // the primary and two fallback owners
//
// # How owners are chosen
//
// Every pair of a member and a partition has a hash. The hash gives the pair a cost: -log2 of the
// hash as a fraction of its range, divided by the weight of the member. The members sorted by their
// cost for a partition are the rank of that partition (weighted rendezvous hashing).
//
// Primaries are a stable matching between partitions and members. Partitions prefer the members
// that come first in their rank. Members prefer partitions of a lower cost and hold at most
// [Table.Capacity] of them. Both sides compare the same costs, so there is exactly one stable
// matching, and it does not depend on the order of the computation. A member that joins or leaves
// moves little more than its own share.
//
// [Table.With] computes the table for a changed set of members from an existing table. [New] would return the same
// table. When one of 1,000 members joins or leaves, with 2^16 partitions, With takes about a hundredth of the
// time.
//
// Fallback owners follow the rank of the partition. While some zone has no owner yet, the next
// owner comes from such a zone. After that, the remaining members follow in plain rank order.
// Members that name no zone count as one zone together.
//
// A member can ask for a [Demotion]. Primaries, plans and zones are then computed without it, and it is appended to each list of owners.
//
// [Table.WithPlan] adjusts the result, to balance load or to roll out a version.
//
// All ordering decisions use integer arithmetic, so tables are identical on every processor
// architecture. Floating point appears only in reports and in weights, which are rounded to
// thousandths on input.
//
// # Versions
//
// Members of one cluster must run the same algorithm. [Table.Fingerprint] covers the version of the
// algorithm, the members, their weights, zones and demotions, and the parameters. Equal fingerprints mean
// equal tables.
//
// # Concurrency
//
// A Table never changes after New returns it, and all of its methods are safe for concurrent use.
// To follow a changing cluster, build a new Table with [Table.With] and swap the pointer.
// [Table.Diff] returns what moved. The package starts no goroutines, does no I/O and reads no
// clock.
//
// # Failures
//
// Only building and comparing tables can fail. Lookups do not fail: for a table without members or
// a partition out of range, the owner is the empty name, which no member can have.
package router
