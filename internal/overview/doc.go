// Package overview looks at a whole mesh from one of its nodes or from a client. It asks the node
// for the members, and each member for what it does, and adds up the answers.
//
//	survey := overview.New(overview.Config{Caller: client})
//	first, err := survey.Look(ctx)
//	// a second later
//	mesh, err := survey.Look(ctx) // with rates, because there is something to compare with
//
// A member that does not answer is listed in Mesh.Silent, and costs a look at most Patience.
//
// # Concurrency
//
// A Survey must be used by one goroutine at a time. A Mesh does not change once it was returned.
package overview
