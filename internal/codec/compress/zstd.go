package compress

import (
	"fmt"
	"math"

	"github.com/klauspost/compress/zstd"
)

const (
	// window is the encoder's match window in bytes, which bounds its memory.
	window = 512 << 10
	// maxBlock is the largest decompressed size of one block, in bytes, as defined by the format.
	maxBlock = 128 << 10
)

func (c *Codec) appendZstd(dst, src []byte) []byte {
	enc, ok := c.encoders.Get().(*zstd.Encoder)
	if !ok {
		enc = newEncoder()
	}
	defer c.encoders.Put(enc)
	return enc.EncodeAll(src, dst)
}

// newEncoder returns an encoder that is used only for EncodeAll, and thus starts no goroutine.
func newEncoder() *zstd.Encoder {
	enc, err := zstd.NewWriter(nil,
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(window), zstd.WithLowerEncoderMem(true),
		zstd.WithEncoderCRC(false),   // the underlying stream has its own checksum
		zstd.WithSingleSegment(true), // declares the size of the content,
		zstd.WithZeroFrames(true),    // even if it is empty
	)
	if err != nil {
		panic(err) // the options are constants
	}
	return enc
}

// newDecoder returns a decoder that is used only for DecodeAll, and thus starts no goroutine. It
// decodes into the capacity it is given.
func newDecoder() *zstd.Decoder {
	dec, err := zstd.NewReader(nil,
		zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecodeAllCapLimit(true))
	if err != nil {
		panic(err) // the options are constants
	}
	return dec
}

// expandZstd decompresses a single frame that declares its content size, and allocates only that
// much plus some headroom. The headroom lets the decoder detect a block that exceeds the declared
// size without reallocating.
func (c *Codec) expandZstd(dst, src []byte, limit int) ([]byte, error) {
	size, err := contentSize(src, limit)
	if err != nil {
		return dst, err
	}
	dec, ok := c.decoders.Get().(*zstd.Decoder)
	if !ok {
		dec = newDecoder()
	}
	defer c.decoders.Put(dec)
	grown := growExact(dst, size+min(size/8, maxBlock))
	body, err := dec.DecodeAll(src, grown[len(dst):len(dst):cap(grown)])
	switch {
	case err != nil:
		return dst, fmt.Errorf("%w: %w", ErrCorrupt, err)
	case len(body) != size:
		return dst, fmt.Errorf("%w: %d bytes where %d were declared", ErrCorrupt, len(body), size)
	}
	return grown[:len(dst)+size], nil
}

// contentSize returns the size that the frame declares, after all checks that are possible without
// decoding.
func contentSize(src []byte, limit int) (int, error) {
	var h zstd.Header
	if err := h.Decode(src); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	switch {
	case h.Skippable || !h.HasFCS:
		return 0, fmt.Errorf("%w: the frame does not declare its content's size", ErrCorrupt)
	case h.FrameContentSize > uint64(max(limit, 0)):
		return 0, ErrTooLarge
	}
	minSize, maxSize, end := scanBlocks(src, h.HeaderSize)
	if h.HasCheckSum {
		end += 4
	}
	switch size := int(h.FrameContentSize); {
	case end != len(src):
		return 0, fmt.Errorf("%w: the input is not one whole frame", ErrCorrupt)
	case size < minSize || size > maxSize:
		return 0, fmt.Errorf("%w: %d bytes are declared where %d to %d are", ErrCorrupt, size, minSize, maxSize)
	default:
		return size, nil
	}
}

// Block types.
const (
	blockRaw    = iota
	blockRepeat // one repeated byte
	blockCompressed
)

// scanBlocks reads the block headers of a frame, starting at pos. It returns the minimum and
// maximum decompressed size and the offset after the last block. end is 0 if the blocks are
// malformed or truncated.
func scanBlocks(src []byte, pos int) (minSize, maxSize, end int) {
	for pos+3 <= len(src) {
		head := int(src[pos]) | int(src[pos+1])<<8 | int(src[pos+2])<<16
		last, kind, size := head&1 == 1, head>>1&3, head>>3
		if size > maxBlock {
			return 0, 0, 0
		}
		pos += 3
		switch kind {
		case blockRaw:
			pos, minSize, maxSize = pos+size, minSize+size, maxSize+size
		case blockRepeat:
			pos, minSize, maxSize = pos+1, minSize+size, maxSize+size
		case blockCompressed:
			pos, maxSize = pos+size, maxSize+maxBlock
		default:
			return 0, 0, 0
		}
		minSize, maxSize = min(minSize, math.MaxInt32/2), min(maxSize, math.MaxInt32/2) // larger than any limit
		if last {
			return minSize, maxSize, pos
		}
	}
	return 0, 0, 0
}
