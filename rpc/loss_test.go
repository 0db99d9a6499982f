package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
)

func declarationPanic[T any]() (text string) {
	defer func() { text, _ = recover().(string) }()
	NewMethod[T, int]("s.M")
	return ""
}

func TestTypesThatLoseDataAreRefused(t *testing.T) {
	type point struct{ x int }
	type stamped struct {
		time.Time
		Name string
	}
	for _, tt := range []struct{ got, want string }{
		{declarationPanic[point](), "only unexported fields, such as x"},
		{declarationPanic[struct{ point }](), "only unexported fields, such as x"},
		{declarationPanic[struct{ Path []*point }](), "field Path[]"},
		{declarationPanic[struct{ Hits atomic.Int64 }](), "only unexported fields"},
		{declarationPanic[struct{ Body io.ReadCloser }](), "the interface io.ReadCloser cannot be decoded"},
		{declarationPanic[stamped](), "inherits MarshalBinary"},
		{declarationPanic[structpb.Value](), "rpc/protobuf"},
	} {
		if !strings.Contains(tt.got, tt.want) {
			t.Errorf("got the panic %q, want %q", tt.got, tt.want)
		}
	}
	if _, err := Encode(nil, []any{point{x: 1}}); err == nil {
		t.Error("an interface has hidden the loss")
	}
	type harmless struct {
		Lock  sync.RWMutex
		At    struct{ time.Time }
		Set   map[netip.Addr]struct{}
		Err   error
		Cache point `json:"-"`
	}
	if got := declarationPanic[harmless](); got != "" {
		t.Error(got)
	}
}

// amount keeps its data where only its JSON methods reach it.
type amount[Tag any] struct {
	Currency string
	cents    int
}

func (a amount[Tag]) MarshalJSON() ([]byte, error) { return json.Marshal([]any{a.Currency, a.cents}) }

func (a *amount[Tag]) UnmarshalJSON(b []byte) error {
	return json.Unmarshal(b, &[]any{&a.Currency, &a.cents})
}

// cachedName has only a cache there.
type cachedName struct {
	Name    string
	encoded []byte
}

func (c cachedName) MarshalJSON() ([]byte, error) {
	if c.encoded != nil {
		return c.encoded, nil
	}
	return json.Marshal(c.Name)
}

func (c *cachedName) UnmarshalJSON(b []byte) error {
	c.encoded = slices.Clone(b)
	return json.Unmarshal(b, &c.Name)
}

func TestDataThatOnlyAForeignEncodingReachesIsRefused(t *testing.T) {
	RegisterType[amount[bool]]() // without functions
	for _, got := range []string{declarationPanic[[]amount[int]](), declarationPanic[struct{ *amount[int] }](), declarationPanic[amount[bool]]()} {
		if !strings.Contains(got, "call rpc.RegisterJSON[rpc.amount[") {
			t.Errorf("got the panic %q", got)
		}
	}
	RegisterJSON[amount[string]]()
	if got := declarationPanic[cachedName]() + declarationPanic[amount[string]](); got != "" {
		t.Error(got)
	}
	var arrived []*amount[string]
	body, err := Encode(nil, []*amount[string]{{"EUR", 250}, nil})
	if err = errors.Join(err, Decode(body, &arrived)); err != nil || arrived[0].cents != 250 || arrived[1] != nil {
		t.Errorf("got %v, %v", arrived, err)
	}
}

// A sample of pendingResult would block, and one of mappedFile would exhaust the memory.
type pendingResult struct {
	cachedName
	done chan struct{}
}

type mappedFile struct {
	cachedName
	data *[math.MaxInt >> 16]byte
}

func (p pendingResult) MarshalJSON() ([]byte, error) {
	<-p.done
	return p.cachedName.MarshalJSON()
}

func TestSamplesNeitherBlockNorAllocateMuch(t *testing.T) {
	for _, got := range []string{declarationPanic[pendingResult](), declarationPanic[mappedFile]()} {
		if !strings.Contains(got, "may need it") || new(mappedFile).data != nil || new(pendingResult).done != nil {
			t.Errorf("got the panic %q", got)
		}
	}
}

// money rejects every sample, and rounds small ones to zero.
type money[Tag any] struct {
	Currency string
	micros   int
}

func (m money[Tag]) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]int{m.Currency: m.micros / 10_000})
}

func (m *money[Tag]) UnmarshalJSON(b []byte) error {
	var cents map[string]int
	if _ = json.Unmarshal(b, &cents); cents["EUR"] == 0 {
		return errors.New("want euros")
	}
	*m = money[Tag]{"EUR", cents["EUR"] * 10_000}
	return nil
}

// validatedName rejects every sample too, but its encoder ignores the hidden field.
type validatedName struct {
	Name   string
	length int
	Ctx    context.Context `json:"-"`
	Deep   []*struct{ Next *line }
}

func (v validatedName) MarshalJSON() ([]byte, error) { return json.Marshal(v.Name) }

func (v *validatedName) UnmarshalJSON(b []byte) error {
	if v.length = len(b); v.length < 10 {
		return errors.New("too short")
	}
	return json.Unmarshal(b, &v.Name)
}

// lines and invoice have no decoder, and reach the hidden field of their elements.
type (
	line struct {
		Item  string
		cents int
	}
	lines   []*line
	invoice struct{ Lines map[string]line }
)

func (l lines) MarshalJSON() ([]byte, error)   { return json.Marshal(l[0].cents) }
func (i invoice) MarshalJSON() ([]byte, error) { return json.Marshal(i.Lines["1"].cents) }

func TestTypeIsRefusedUnlessSamplesShowThatNothingIsLost(t *testing.T) {
	RegisterType[money[bool]]() // without functions
	for _, tt := range []struct{ got, want string }{
		{declarationPanic[money[int]](), "has the field micros"},
		{declarationPanic[[]*money[int]](), "rpc.IgnoreUnexported[rpc.money[int]]()"},
		{declarationPanic[money[bool]](), "rpc.RegisterJSON[rpc.money[bool]]()"},
		{declarationPanic[lines](), "has the field cents"},
		{declarationPanic[invoice](), "give the type MarshalBinary"},
	} {
		if !strings.Contains(tt.got, tt.want) {
			t.Errorf("got the panic %q, want %q", tt.got, tt.want)
		}
	}
	var stored money[int]
	if err := Decode([]byte("\x81\xa8Currency\xa3EUR"), &stored); err != nil || stored.Currency != "EUR" {
		t.Errorf("a stored value: %v, %v", stored, err)
	}
	if _, err := Encode(nil, []any{stored}); err == nil || !strings.Contains(err.Error(), "has the field micros") {
		t.Errorf("inside an any: %v", err)
	}
	RegisterJSON[money[string]]()
	IgnoreUnexported[money[byte]]()
	if got := declarationPanic[validatedName]() + declarationPanic[money[string]]() + declarationPanic[money[byte]](); got != "" {
		t.Fatal(got)
	}
	var arrived money[string]
	body, err := Encode(nil, money[string]{"EUR", 19_990_000})
	if err = errors.Join(err, Decode(body, &arrived)); err != nil || arrived.micros != 19_990_000 {
		t.Errorf("with RegisterJSON: %v, %v", arrived, err)
	}
	if body, err := Encode(nil, money[byte]{"EUR", 1}); err != nil || string(body) != "\x81\xa8Currency\xa3EUR" {
		t.Errorf("with IgnoreUnexported: %q, %v", body, err)
	}
}

func TestTagsThatTheLibraryReadsDifferentlyAreRefused(t *testing.T) {
	type Base struct{ ID int }
	for _, tt := range []struct{ got, want string }{
		{declarationPanic[struct {
			N int `msgpack:"alias:Count"`
		}](), `write msgpack:",alias:Count", or msgpack:"'alias:Count',alias:Count" to keep data`},
		{declarationPanic[struct {
			Password string `msgpack:"-,omitempty"`
		}](), `write msgpack:"-", or msgpack:"'-',omitempty"`},
		{declarationPanic[struct {
			N int `msgpack:"n ,omitempty"`
		}](), `write msgpack:"n,omitempty", or msgpack:"'n ',omitempty"`},
		{declarationPanic[struct {
			Base `msgpack:"base,inline"`
		}](), `write msgpack:",inline", or msgpack:"'base',inline"`},
	} {
		if !strings.Contains(tt.got, tt.want) {
			t.Errorf("got the panic %q, want %q", tt.got, tt.want)
		}
	}
	var kept struct {
		N int `msgpack:"'alias:Count',alias: Count,alias:'a,b'"`
	}
	for i, name := range []string{"alias:Count", "Count", "a,b"} {
		body, _ := Encode(nil, map[string]int{name: i + 1})
		if err := Decode(body, &kept); err != nil || kept.N != i+1 {
			t.Errorf("%s: got %d, %v", name, kept.N, err)
		}
	}
	if body, _ := Encode(nil, &kept); string(body) != "\x81\xabalias:Count\x03" {
		t.Errorf("the remedy writes %q", body)
	}
}
