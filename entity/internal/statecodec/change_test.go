package statecodec

import (
	"reflect"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/rpc"
)

type object = map[string]any

func encoded(value any) []byte {
	data, _ := rpc.Encode(nil, &value)
	return data
}

func TestChangedTypeNeverReadsDataAsZero(t *testing.T) {
	type part struct{ Total int }
	type state struct {
		Total int
		Note  string `msgpack:",omitempty"`
		Owner string `msgpack:"Owner,alias:User,omitempty"`
		Parts []part `msgpack:",omitempty"`
	}
	for name, c := range map[string]struct {
		stored object
		schema uint32
		want   string
	}{
		"a renamed field":             {object{"Count": 1000}, 1, "unknown field .Count, and lacks .Total"},
		"a renamed inner field":       {object{"Total": 1, "Parts": []any{object{"Count": 1}}}, 1, "unknown field .Parts[0].Count"},
		"a newer field":               {object{"Total": 1, "Extra": 1}, 1, ""},
		"a missing field":             {object{}, 1, ""},
		"an alias":                    {object{"Total": 1, "User": "ann", "Extra": 1}, 1, ""},
		"a dropped field":             {object{"Count": 1000}, 2, "has data in the field .Count"},
		"a dropped zero":              {object{"Total": 1, "Count": 0, "Inner": object{"N": 0}}, 2, ""},
		"an alias in a newer version": {object{"User": "ann"}, 2, ""},
	} {
		codec, _ := New[state]("kind")
		codec.Schema = c.schema
		_, err := codec.Decode(&backend.State{Data: encoded(c.stored), Schema: 1})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Message, c.want) {
			t.Errorf("%s: got %v; want %q", name, err, c.want)
		}
	}
}

func TestRowKeepsItsUnknownFields(t *testing.T) {
	type part struct{ N int }
	type row struct {
		Qty   int `msgpack:"Qty,alias:Count"`
		Inner part
		Parts []part
	}
	stored := object{"Count": 1, "New": "a", "Inner": object{"N": 1, "New": "b"}, "Parts": []any{object{"N": 1, "New": "c"}, object{"N": 2, "New": "d"}}}
	codec, _ := New[row]("kind")
	write := func(change func(*row)) ([]byte, *rpc.Error) {
		value, hasUnknown, _ := codec.DecodeRow(encoded(stored))
		if !hasUnknown {
			t.Error("the unknown fields were not noticed")
		}
		change(value.(*row))
		changed, _ := codec.EncodeValue(value)
		return codec.KeepUnknown(encoded(stored), changed.Data)
	}

	merged, err := write(func(r *row) { r.Qty, r.Inner.N, r.Parts = 2, 2, r.Parts[1:] })
	var got, want any
	_ = rpc.Decode(merged, &got)
	_ = rpc.Decode(encoded(object{"Qty": 2, "New": "a", "Inner": object{"N": 2, "New": "b"}, "Parts": []any{object{"N": 2, "New": "d"}}}), &want)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	if _, err := write(func(r *row) { r.Parts[0].N = 5 }); err == nil || err.Code != rpc.Unavailable {
		t.Errorf("an element that cannot be recognized: got %v", err)
	}
}
