// Package proxy shards an HTTP app by key. Each node accepts requests, finds their key, and sends
// them to the app beside the node that owns the key.
//
//	client ──► proxy of any node ──mesh──► node that owns the key ──► app beside it
//
// Every request becomes an exchange, whether it arrives over HTTP/1 (conn.go) or HTTP/2 (h2.go).
// From there all requests share the code for keys and headers (proxy.go), retries (retry.go) and
// the app (app.go).
//
// Between nodes, requests and responses travel as HTTP/1.1 bytes (mesh.go). On the fast path, a
// buffered request and its response are one call. On the slow path, they are a stream: it carries
// long or slow request bodies, and upgrades such as WebSockets.
package proxy
