// Package epoch issues ownership epochs: values that change whenever another node may have served a
// partition. Handlers and apps that cache state by key compare them; see rpc.Info.Epoch.
//
// A node has a stable epoch only for the partitions that its own table assigns to it. The node invalidates:
//
//   - the epoch of a partition that it loses, or that a peer's notice names;
//   - if a member is gone or has withdrawn a service without a final notice, the epochs of the partitions that had that member as a fallback owner;
//   - all epochs, if the lost member may have had another table: it was not serving, or the table has also changed
//     otherwise within the detection time;
//   - all epochs, if the cluster may have been split: this node has refuted a suspicion after it had heard no member
//     for long, or a lost process has returned;
//   - each epoch after Config.Lifetime at the latest, because a node that is cut off may serve a key and never return to say so.
//
// A node sends a notice for a partition that it has served:
//
//   - to the owner, if that is another node;
//   - to every later owner, which may never have seen the partition move.
//
// Notices are retried until they are acknowledged or their recipient is no longer a member. While no connection reaches the
// recipient, they also travel by UDP (datagram.go).
//
// For apps, two precautions shorten the time in which an epoch is outdated. A node invalidates all epochs after
// its process stalls. It also notifies the first fallback owner once per epoch, because the fallback owner may not
// know this node yet. Neither precaution applies to Go handlers: they share the node's process, so their own load
// would cause stalls and empty their caches.
package epoch
