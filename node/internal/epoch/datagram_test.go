package epoch

import (
	"bytes"
	"testing"
)

func FuzzDatagram(f *testing.F) {
	valid := (&datagram{isAck: true, sequence: 7, served: []servicePartition{{1 << 39, 3}, {2, 1 << 19}}, from: "a"}).encode()
	if _, isValid := decodeDatagram(valid); !isValid {
		f.Fatal("a valid datagram is rejected")
	}
	for length := range len(valid) + 1 {
		f.Add(valid[:length])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if d, isValid := decodeDatagram(b); isValid && !bytes.Equal(d.encode(), b) {
			t.Errorf("%x is decoded as %+v", b, d)
		}
	})
}
