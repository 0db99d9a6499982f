package bufpool

import (
	"bytes"
	"errors"
	"testing"
)

func TestGetHasRoomWithinTheSliceThatWasPut(t *testing.T) {
	for _, n := range []int{0, 1, smallest - 1, smallest, smallest + 1, 2*smallest - 1, 2 * smallest, 64 << 10, 1 << 20, 9 << 20, 20 << 20} {
		const guard = 0xaa
		whole := bytes.Repeat([]byte{guard}, 2*n+smallest)
		Put(whole[:0:n])
		for _, want := range []int{n / 2, n} {
			got := Get(want)
			if len(got) != 0 || cap(got) < want || cap(got) > max(2*want, smallest) {
				t.Errorf("Get(%d) has the length %d and the capacity %d", want, len(got), cap(got))
			}
			clear(got[:cap(got)])
		}
		if bytes.Count(whole[n:], []byte{guard}) != len(whole)-n {
			t.Errorf("a slice of %d bytes came back with a larger capacity", n)
		}
	}
}

func TestGrowKeepsTheContent(t *testing.T) {
	var buf, want []byte
	for i := range 300 {
		part := bytes.Repeat([]byte{byte(i)}, 10*i)
		buf = append(Grow(buf, len(part)), part...)
		want = append(want, part...)
		other := Get(len(buf) / 2)
		clear(other[:cap(other)])
	}
	if !bytes.Equal(buf, want) {
		t.Error("the content has changed")
	}
}

func TestHintFollowsTheLengths(t *testing.T) {
	var h Hint
	fill := func(n int) (offered, held int) {
		want := bytes.Repeat([]byte{1}, n)
		out, _ := h.Fill(func(dst []byte) ([]byte, error) {
			offered = cap(dst)
			return append(dst, want...), nil
		})
		other := Get(offered)
		if clear(other[:cap(other)]); !bytes.Equal(out, want) {
			t.Fatalf("a result of %d bytes is also in the pool", n)
		}
		return offered, cap(out)
	}
	fill(1 << 20)
	if _, held := fill(10); held > smallest {
		t.Errorf("a short result holds %d bytes", held)
	}
	if offered, _ := fill(1 << 20); offered < 1<<20 {
		t.Errorf("after one short result, a long one gets only %d bytes", offered)
	}
	for range 200 {
		fill(10)
	}
	if offered, _ := fill(10); offered > smallest {
		t.Errorf("after many short results, one gets %d bytes", offered)
	}
	failure := errors.New("failure")
	if out, err := h.Fill(func(dst []byte) ([]byte, error) { return dst, failure }); out != nil || err != failure {
		t.Errorf("got %v, %v", out, err)
	}
}
