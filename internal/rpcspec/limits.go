package rpcspec

import "github.com/meshnode/meshnode/internal/codec/wire"

// Protocol limits. A node's configured limits may be lower. The comments of package rpc quote these
// values.
const (
	// MaxBody is the maximum length of a request or reply in bytes.
	MaxBody = 1 << 30
	// MaxDepth is the maximum nesting depth of arrays and maps in a request or reply.
	MaxDepth = 64
	// MaxKey is the maximum length of a call's key in bytes.
	MaxKey = wire.MaxKey
	// MaxMetadata is the maximum number of metadata pairs in a call.
	MaxMetadata = wire.MaxPairs
	// MaxMetadataBytes is the maximum total length of a call's metadata keys and values. It leaves
	// space for the rest of the frame header.
	MaxMetadataBytes = 52 << 10
	// MaxID is the maximum length of a durable call's id in bytes.
	MaxID = 128
	// MaxDurable is the maximum length of a durable call's request in bytes. Queues also count the
	// rest of the call, such as its metadata, against their limit.
	MaxDurable = 16 << 20
)
