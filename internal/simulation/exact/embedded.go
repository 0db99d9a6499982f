//go:build meshnode_exact

package exact

import _ "embed"

// embeddedWasm is the gzipped module written by go run ./internal/simulation/exact/embed.
//
//go:embed guest.wasm.gz
var embeddedWasm []byte
