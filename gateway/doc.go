// Package gateway opens a mesh to programs that speak HTTP.
//
//	n, err := node.New(cfg)
//	http.Handle("/", gateway.New(n, gateway.Config{}))
//
// A call is a POST to /v1/call/ and the name of the method, with JSON in and out:
//
//	curl -d '{"item":"tea"}' 'http://127.0.0.1:7180/v1/call/cart.Add?key=alice'
//
// Streams are WebSockets or server-sent events. Other paths show the members, who owns a key, and
// what changes. docs/http.md lists them all, with every header, status and limit.
// /v1/openapi.json describes them for programs.
//
// # Who may call
//
// Config.Access says who may make requests. Without it, everybody may who reaches the port, except
// for web pages of other sites: their browsers say where a request comes from, and the gateway
// refuses it. Handlers see a client under the name and with the role of its token or certificate.
// They never take it for a member of the mesh. The serving node enforces the role.
//
// # Limits
//
// Requests are untrusted. A Gateway bounds the length of a body, and the memory of all bodies at a
// time. Its method Serve also bounds connections and how slow a client may be. If you mount a
// Gateway on a server of your own, set the timeouts of that server.
//
// # Concurrency
//
// All methods of a Gateway are safe for concurrent use. A client that goes away cancels its call.
package gateway
