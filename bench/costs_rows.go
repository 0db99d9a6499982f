//go:build unix

package main

const (
	kib = 1 << 10
	mib = 1 << 20

	// The numbers of concurrent callers.
	forSmall = 64
	forLarge = 8
)

func costRows() []costRow {
	var (
		small    = shape{textBytes: 64}
		order    = shape{textBytes: 64, products: 5}
		table    = shape{products: 1000}
		bigTable = shape{products: 20_000}
		text     = shape{textBytes: mib}

		smallStream = shape{textBytes: kib, repeat: 2000}
		midStream   = shape{textBytes: 64 * kib, repeat: 100}
		largeStream = shape{textBytes: mib, repeat: 10}
		shortStream = shape{textBytes: 64, repeat: 3}
	)
	calls := func(bytes, callers int) costFunc { return meshCalls(shape{textBytes: bytes}, callers, true) }
	return []costRow{
		{"call-small", "call, 64 B / grpc-go", 0.5, meshCalls(small, forSmall, false), grpcCalls(small, forSmall)},
		{"call-structs", "call, 1,000 structs / grpc-go", 0.6, meshCalls(table, forLarge, false), grpcCalls(table, forLarge)},
		{"call-many-structs", "call, 20,000 structs / grpc-go", 0.6, meshCalls(bigTable, forLarge, false), grpcCalls(bigTable, forLarge)},
		{"call-text", "call, 1 MiB of text / grpc-go", 0.9, meshCalls(text, forLarge, false), grpcCalls(text, forLarge)},

		{"stream-1k", "stream of 1 KiB / grpc-go", 0.6, meshStreams(smallStream, forLarge), grpcStreams(smallStream, forLarge)},
		{"stream-64k", "stream of 64 KiB / grpc-go", 0.9, meshStreams(midStream, forLarge), grpcStreams(midStream, forLarge)},
		{"stream-1m", "stream of 1 MiB / grpc-go", 0.9, meshStreams(largeStream, forLarge), grpcStreams(largeStream, forLarge)},
		{"stream-short", "short streams, one at a time / grpc-go", 0.9, meshStreams(shortStream, 1), grpcStreams(shortStream, 1)},
		{"follow-1k", "Follow of 1 KiB / grpc-go", 0, follows(smallStream), grpcStreams(smallStream, forLarge)},
		{"follow-1m", "Follow of 1 MiB / grpc-go", 0, follows(largeStream), grpcStreams(largeStream, forLarge)},

		{"proto-rows", "rpc/protobuf, 1,000 rows / grpc-go", 1, protoCalls(table), grpcCalls(table, forLarge)},
		{"proto-many-rows", "rpc/protobuf, 20,000 rows / grpc-go", 1, protoCalls(bigTable), grpcCalls(bigTable, forLarge)},
		{"proto-text", "rpc/protobuf, 1 MiB / grpc-go", 1, protoCalls(text), grpcCalls(text, forLarge)},

		{"contact-small", "ContactOnly, 64 B, half forwarded / grpc-go", 0, contactCalls(small, forSmall), grpcCalls(small, forSmall)},
		{"contact-text", "ContactOnly, 1 MiB, half forwarded / grpc-go", 0, contactCalls(text, forLarge), grpcCalls(text, forLarge)},
		{"msgpack-small", "MessagePack-RPC, 64 B / grpc-go, one at a time", 0, msgpackCalls(small), grpcCalls(small, 1)},
		{"msgpack-text", "MessagePack-RPC, 1 MiB / grpc-go, one at a time", 0, msgpackCalls(text), grpcCalls(text, 1)},

		{"gather", "Gather from three / plain calls", 1.1, gathers(0), callsToReplicas},
		{"quorum", "quorum of two of three / plain calls", 1.1, gathers(2), callsToReplicas},
		{"batch", "batches of 10 / plain calls", 1, batchesOfTen, callsOfBatches},

		{"handoff", "handoff of 200 MB / raw TCP", 2.5, handoff, rawTransfer},

		{"gateway-small", "gateway, small / net/http", 2, viaGateway(small, forSmall), viaHTTP(small, forSmall)},
		{"gateway-order", "gateway, a nested order / net/http", 1.4, viaGateway(order, forSmall), viaHTTP(order, forSmall)},
		{"gateway-structs", "gateway, 1,000 structs / net/http", 0.6, viaGateway(table, forLarge), viaHTTP(table, forLarge)},
		{"proxy", "proxy through two nodes, 1 MiB / HAProxy", 2, viaProxy, viaHAProxy},

		{"start-secret", "start of 30 with a secret / memberlist", 10, meshStart(withSecret), memberlistStart},
		{"start-tls", "start of 30 with certificates / memberlist", 18, meshStart(withCertificates), memberlistStart},

		{"bytes-10k", "per byte, 10 KB / 1 KB", 1.5, calls(10_000, forLarge), calls(1000, forLarge)},
		{"bytes-100k", "per byte, 100 KB / 10 KB", 1.5, calls(100_000, forLarge), calls(10_000, forLarge)},
		{"bytes-300k", "per byte, 300 KB / 30 KB", 1.5, calls(300_000, forLarge), calls(30_000, forLarge)},
		{"bytes-3m", "per byte, 3 MB / 300 KB", 1.5, calls(3_000_000, forLarge), calls(300_000, forLarge)},
		{"callers-1k", "1 KB, 3,000 callers / 30", 1.5, calls(1000, 3000), calls(1000, 30)},
		{"callers-100k", "replies of 100 KB, 3,000 callers / 30", 1.5, longReplies(3000), longReplies(30)},
	}
}
