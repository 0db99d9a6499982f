//go:build !meshnode_exact

package exact

// embeddedWasm is nil, because this executable has no program.
var embeddedWasm []byte
