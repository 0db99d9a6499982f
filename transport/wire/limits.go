package wire

// Limits of the protocol. A node's configured limits may be lower. The comments of package rpc quote
// these values.
const (
	// MaxBody is the maximum length of a request or reply in bytes.
	MaxBody = 1 << 30
	// MaxBodyDepth is the maximum nesting depth of arrays and maps in a request or reply.
	MaxBodyDepth = 64
	// MaxMetadataBytes is the maximum total length of a call's metadata keys and values. It leaves
	// space for the rest of the frame header.
	MaxMetadataBytes = 52 << 10
)

// BadMethodName is the format of the error for a method name that fails ValidName.
const BadMethodName = "bad method name %q: want 1 to 128 printable ASCII characters without spaces"
