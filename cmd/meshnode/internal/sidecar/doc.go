// Package sidecar lets an app beside a node serve methods of the mesh over HTTP, in any
// language.
//
//	app := sidecar.New(sidecar.Config{URL: "http://127.0.0.1:3000", Services: []string{"cart"}})
//	err := app.Register(n)
//	go app.Watch(ctx, n)
//
// A call of cart.Add reaches the app as POST /cart.Add, with the request as JSON. Headers say
// what a Go handler learns from rpc.Info. The status of the response becomes the code of the call.
// docs/sidecar.md has the details.
//
// Watch checks the app's health. While the app is unhealthy, the node is not ready and other nodes
// own the keys of its services.
//
// A Child is an app that the node starts itself. On Unix it runs below a supervisor process, which
// is this executable again: main must call RunSupervisor first.
package sidecar
