package batch

import (
	"bytes"
	"slices"
	"testing"
)

func FuzzParse(f *testing.F) {
	f.Add(List{nil, []byte("a"), make([]byte, 300)}.Append(nil))
	f.Add([]byte{marker, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Add([]byte{marker, 2, 0})
	f.Add(make(List, MaxItems+1).Append(nil))
	f.Fuzz(func(t *testing.T, body []byte) {
		list, err := Parse(body)
		if err != nil {
			return
		}
		encoded := list.Append(nil)
		again, err := Parse(encoded)
		if err != nil || !slices.EqualFunc(list, again, bytes.Equal) || len(list) > MaxItems || len(encoded) > max(list.Size(), 1) {
			t.Errorf("got %q, and then %q, %v", list, again, err)
		}
	})
}
