package mux

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/base/bufpool"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// overwriteReleased fills the buffers in the pool, which nobody may use any more.
func overwriteReleased() {
	for size := 256; size <= 512<<10; size *= 2 {
		var taken [][]byte
		for range 3 {
			buf := bufpool.Get(size)
			clear(buf[:cap(buf)])
			taken = append(taken, buf)
		}
		for _, buf := range taken {
			bufpool.Put(buf)
		}
	}
}

func TestBodiesOutliveLaterReads(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(HandlerFunc(func(in *Incoming) {
		overwriteReleased()
		_ = in.Reply(CodeOK, nil, in.Body)
		clear(in.Body[:cap(in.Body)]) // The frames that came after it must not be there.
	}))
	var callers sync.WaitGroup
	for i, size := range []int{10, maxPooledFrame, minTakenFrame - 100, minTakenFrame, minTakenFrame, wire.MaxInline, wire.MaxInline + 1, 3*wire.Chunk + 10} {
		callers.Go(func() {
			want := bytes.Repeat([]byte{byte(i + 1)}, size)
			var held []*Reply
			for range 20 {
				r, err := c.Call(context.Background(), &Request{Method: "echo", Body: want})
				if err != nil {
					t.Error(err)
					return
				}
				held = append(held, r)
				overwriteReleased()
			}
			for _, r := range held {
				same(t, "the reply is intact", bytes.Equal(r.Body, want), true)
				r.Release()
			}
		})
	}
	callers.Wait()
}

func TestOnlyALargeFrameKeepsTheReadBuffer(t *testing.T) {
	var stream []byte
	burst := slices.Repeat([]int{2000}, 200) // It lets the buffer grow.
	sizes := append(burst, minTakenFrame, minTakenFrame-1, 10, minTakenFrame, minTakenFrame, wire.MaxFrame, 10, minTakenFrame)
	for i, size := range sizes {
		buf, at := wire.Begin(stream)
		stream = wire.End(append(buf, bytes.Repeat([]byte{byte(i + 1)}, size)...), at)
	}
	f := frameReader{r: bytes.NewReader(stream), limit: wire.MaxFrame}
	taken := 0
	for i, size := range sizes {
		frame, err := f.next()
		if err != nil || !bytes.Equal(frame, bytes.Repeat([]byte{byte(i + 1)}, size)) {
			t.Fatalf("frame %d is damaged: %v", i, err)
		}
		if buffer := f.takeBuffer(frame); buffer != nil {
			same(t, "a frame that keeps the buffer is large", size >= minTakenFrame, true)
			same(t, "it fills half of the buffer", 2*size >= cap(buffer), true)
			clear(buffer)
			taken++
		}
	}
	same(t, "some frames keep the buffer", taken > 0, true)
}

func TestClosedConnectionKeepsNoReadBuffer(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(echo{})
	call(t, c, "echo", make([]byte, 40<<10))
	c.Close()
	c.goroutines.Wait()
	same(t, "bytes of the read buffer", cap(c.reader.frames.buf), 0)
}

func TestDetachedReplyThatAbandonsItsPartsHasItsOwnBody(t *testing.T) {
	r := &Reply{frame: append(wire.AppendReply(nil, 1, CodeOK, nil), "body"...), parts: new(bodyAssembler)}
	if err := r.parse(); err != nil {
		t.Fatal(err)
	}
	detached := r.Detach()
	clear(r.frame)
	same(t, "body", string(detached.Body), "body")
}
