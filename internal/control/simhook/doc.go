// Package simhook defines the simulator's hooks into production code. They let nodes in one process
// share ownership tables, report table changes to the invariant checks, and skip the
// table history in large simulations. No hook is set outside the simulator, because only this
// module can name the types.
package simhook
