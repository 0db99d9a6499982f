// Package shop tests all features together. It has one application that uses them all, its customers, an operator,
// and an audit of the outcome. The simulator and the tests with real processes share it: each provides a Cluster,
// and injects the faults.
//
// Each tenant of the shop has a few users and one item. A user has a wallet, whose rows are a ledger of its changes:
//
//	Pay    moves money to another wallet in a transaction
//	Give   moves money to many wallets in messages, which may be delayed
//	Save   takes money out, and a timer returns it
//	Order  starts a workflow, which buys the item, charges a card, and then ships or refunds
//
// Users also fill carts that expire, watch queries and an index, and try to reach what is not theirs. Every balance
// starts at zero and may become negative, so a tenant's money always adds up to zero once it has all arrived.
//
// app.go and order.go are the application in Go. Its twins for the SDKs are in entity/tests/testdata.
//
// This package is unstable: it serves the command meshnode sim, and any minor version may change it.
package shop
