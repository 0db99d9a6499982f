package pack

import (
	"encoding/binary"
	"testing"
	"time"
)

// The specification of msgpack allows at most 999,999,999 nanoseconds in a timestamp.
func TestNanosecondsOfTimestamps(t *testing.T) {
	for nsec, valid := range map[uint32]bool{999_999_999: true, 1e9: false, 1<<30 - 1: false} {
		for _, b := range [][]byte{
			binary.BigEndian.AppendUint64([]byte{0xd7, timeExt}, uint64(nsec)<<34|1),
			append(binary.BigEndian.AppendUint32([]byte{0xc7, 12, timeExt}, nsec), 0, 0, 0, 0, 0, 0, 0, 1),
		} {
			if got, err := codecOf[time.Time](t).Decode(b); (err == nil) != valid {
				t.Errorf("%x as a time: %v, %v", b, got, err)
			}
			if got, err := codecOf[any](t).Decode(b); (err == nil) != valid {
				t.Errorf("%x as any: %v, %v", b, got, err)
			}
		}
	}
}
