// Package app is the handler of the kinds that an app in another process serves. It sends the state and
// the request to the app, and turns the response into effects.
//
// # The path of a call to an app's entity
//
//  1. Package entityapp (entity/internal/cmd/entityapp) gets the manifest from an SDK's hello, or polls it over HTTP, and
//     registers one wildcard handler per kind.
//  2. The call takes its turn like any other. Its handler sends the state, a JSON text, to the process of its key
//     (appconn/pool.go). If the app is restarting or crashes, it retries, because nothing has changed; entityapp/suspects.go
//     finds a call that causes the crashes.
//  3. The call's goroutine serves the app's requests (appconn/call.go), which wait for the commit of its state unless they
//     concern rows.
//  4. The response becomes the effects of the run.
package app
