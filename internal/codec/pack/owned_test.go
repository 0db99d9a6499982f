package pack

import (
	"bytes"
	"slices"
	"testing"
)

func TestOnlyAValueThatFillsItsInputKeepsIt(t *testing.T) {
	type pair struct{ A, B []byte }
	codec, err := New(Config{Tag: "msgpack", MaxDepth: 8}).Codec(new(AllocatorOf[pair]))
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		a, b, spare int
		isOwned     bool
		wantKept    bool
	}{
		{a: minKept, b: 10, isOwned: true, wantKept: true},
		{a: minKept, b: 10},
		{a: minKept - 1, b: 10, isOwned: true},
		{a: minKept, b: minKept, isOwned: true},
		{a: minKept, b: 10, spare: minKept, isOwned: true},
	} {
		value := pair{bytes.Repeat([]byte{1}, test.a), bytes.Repeat([]byte{2}, test.b)}
		encoded, err := codec.Append(nil, &value, Bounds{Size: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		input := slices.Concat(encoded, make([]byte, test.spare))
		var rules Rules
		if test.isOwned {
			rules = Owned
		}
		decoded, err := codec.Decode(slices.Clip(input)[:len(encoded)], rules)
		if err != nil {
			t.Fatal(err)
		}
		clear(input)
		got := decoded.(*pair)
		if isKept := got.A[0] == 0; isKept != test.wantKept || got.B[0] == 0 || cap(got.A) != test.a {
			t.Errorf("%+v: A is kept: %v, with the capacity %d; B starts with %d", test, isKept, cap(got.A), got.B[0])
		}
	}
}
