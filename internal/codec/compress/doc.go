// Package compress compresses and decompresses bodies with S2 or Zstandard.
//
//	var c compress.Codec // one per endpoint
//	small, err := c.Append(nil, body, compress.S2)
//	body, err = c.Expand(nil, small, compress.S2, limit)
//
// Each body is independent: there is no dictionary and no state between bodies. S2 uses the block
// format of klauspost/compress. Zstandard uses one frame that declares the size of its content.
//
// # Concurrency
//
// A Codec is safe for concurrent use and starts no goroutines. Its pooled encoders and decoders
// hold channels, so one Codec cannot be used in two testing/synctest bubbles. For the same reason
// the package has no global Codec.
//
// # Failures
//
// Expand is safe for untrusted input and fails only with errors of this package. It checks the
// declared size against the limit before it allocates. So a call allocates at most the limit plus 1
// MiB, and a copy of dst if that has to grow.
package compress
