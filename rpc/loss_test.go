package rpc

import (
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
	if got := declarationPanic[pendingResult]() + declarationPanic[mappedFile](); got != "" || new(mappedFile).data != nil {
		t.Error(got)
	}
}
