package rpc

import (
	"io"
	"net/netip"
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
