// Package adminrpc declares the built-in methods behind the meshnode commands, the HTTP gateway, the console
// and clients. Those that apps call are in package admin. The handlers are in node/internal/builtin.
package adminrpc
