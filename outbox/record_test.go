package outbox

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshnode/meshnode/rpc"
)

func drawCall(t *rapid.T) callRecord {
	r := callRecord{
		callHead: callHead{
			seq: rapid.Uint64().Draw(t, "seq"), enqueued: rapid.Int64().Draw(t, "enqueued"), due: rapid.Int64().Draw(t, "due"),
			id: rapid.String().Draw(t, "id"), key: rapid.String().Draw(t, "key"), method: rapid.String().Draw(t, "method"),
		},
		expires: rapid.Int64().Draw(t, "expires"), body: rapid.SliceOf(rapid.Byte()).Draw(t, "body"),
	}
	copy(r.hash[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "hash"))
	if rapid.Bool().Draw(t, "for somebody") {
		r.caller = &rpc.Identity{Name: rapid.String().Draw(t, "caller"), Member: rapid.Bool().Draw(t, "member"), Verified: rapid.Bool().Draw(t, "verified")}
		r.caller.Role = rpc.Role(rapid.IntRange(1, 3).Draw(t, "role"))
	}
	if m := rapid.MapOf(rapid.String(), rapid.String()).Draw(t, "metadata"); len(m) > 0 {
		r.metadata = rpc.Metadata(m)
	}
	return r
}

// Records are read as they were written. A truncated one is an error or another record of the same
// kind, never a panic.
func TestRecords(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		call := drawCall(t)
		b := call.append(nil)
		got, err := decodeCall(call.kind(), b)
		if len(got.body) == 0 && len(call.body) == 0 {
			got.body, call.body = nil, nil
		}
		if err != nil || !reflect.DeepEqual(got, call) {
			t.Fatalf("%+v, %v; want %+v", got, err, call)
		}
		if head := len(b) - len(call.body); head > 0 {
			if _, err := decodeCall(call.kind(), b[:rapid.IntRange(0, head-1).Draw(t, "cut")]); err == nil {
				t.Fatal("a record without its end was read")
			}
		}
		end := endRecord{
			ending: ending{
				ended: call.expires, code: rpc.Code(rapid.Uint64().Draw(t, "code")),
				message: call.id, reply: append([]byte{1}, call.body...),
			},
			seq: call.seq, attempts: rapid.Uint64().Draw(t, "attempts"),
		}
		if got, err := decodeEnd(end.append(nil)); err != nil || !reflect.DeepEqual(got, end) {
			t.Fatalf("%+v, %v; want %+v", got, err, end)
		}
		note := noteRecord{seq: call.seq, expires: call.expires}
		if got, err := decodeNote(note.append(nil)); err != nil || got != note {
			t.Fatalf("%+v, %v; want %+v", got, err, note)
		}
		state := stateRecord{seq: call.seq, refusedAt: call.expires, down: []string{call.id, "", call.key}}
		if got, err := decodeState(state.append(nil)); err != nil || !reflect.DeepEqual(got, state) {
			t.Fatalf("%+v, %v; want %+v", got, err, state)
		}
		box := boxRecord{box: call.seq, next: end.attempts}
		if got, err := decodeBox(box.append(nil)); err != nil || got != box {
			t.Fatalf("%+v, %v; want %+v", got, err, box)
		}
	})
}

func FuzzRecords(f *testing.F) {
	call := callRecord{callHead: callHead{seq: 3, enqueued: 1, id: "id", key: "k", method: "m"}, expires: 2, metadata: rpc.Metadata{"a": "b"}, body: []byte("body")}
	f.Add(call.append(nil))
	call.caller = &rpc.Identity{Name: "admin", Verified: true}
	f.Add(call.append(nil))
	call.due = 4
	f.Add(call.append(nil))
	f.Add((&endRecord{seq: 1, ending: ending{code: rpc.NotFound, message: "no", reply: []byte("x")}}).append(nil))
	f.Add([]byte{0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, kind := range []uint8{kindCall, kindLater} {
			r, err := decodeCall(kind, b)
			if err != nil {
				continue
			}
			again, err := decodeCall(r.kind(), r.append(nil))
			if err != nil || r.kind() != kind || again.id != r.id || again.due != r.due || !bytes.Equal(again.body, r.body) {
				t.Errorf("%+v became %+v, %v", r, again, err)
			}
		}
		if r, err := decodeEnd(b); err == nil {
			if again, err := decodeEnd(r.append(nil)); err != nil || again.message != r.message || again.code != r.code {
				t.Errorf("%+v became %+v, %v", r, again, err)
			}
		}
		if r, err := decodeState(b); err == nil {
			if again, err := decodeState(r.append(nil)); err != nil || !reflect.DeepEqual(again, r) {
				t.Errorf("%+v became %+v, %v", r, again, err)
			}
		}
		_, _ = decodeNote(b)
		_, _ = decodeBox(b)
	})
}

func FuzzHeader(f *testing.F) {
	head := header{id: "x", hash: hash{1}, expires: time.UnixMilli(5), attempt: 7}
	f.Add(head.text())
	head.alone = true
	f.Add(head.text())
	f.Add("")
	f.Add("\x02")
	f.Fuzz(func(t *testing.T, text string) {
		head, durable, err := headerOf(&rpc.Info{Peer: "a", Metadata: rpc.Metadata{headerKey: text}})
		if !durable {
			t.Fatal("a header was not seen")
		}
		if err != nil {
			if newer := text != "" && text[0] != headerVersion; newer != (rpc.CodeOf(err) == rpc.Unimplemented) || !newer && rpc.CodeOf(err) != rpc.InvalidArgument {
				t.Errorf("%v", err)
			}
			return
		}
		again, _, err := headerOf(&rpc.Info{Peer: "a", Metadata: rpc.Metadata{headerKey: head.text()}})
		if err != nil || again != head {
			t.Errorf("%+v became %+v, %v", head, again, err)
		}
	})
}
