package swim

import (
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/memberlist"
)

// listType returns a struct type with the fields of Memberlist that layoutOf looks for.
func listType[Queue, Counter, Nodes any]() reflect.Type {
	field := func(name string, t reflect.Type) reflect.StructField {
		return reflect.StructField{Name: name, PkgPath: "fork", Type: t}
	}
	return reflect.StructOf([]reflect.StructField{
		field("broadcasts", reflect.TypeFor[Queue]()), field("incarnation", reflect.TypeFor[Counter]()), field("nodes", reflect.TypeFor[Nodes]()),
	})
}

func TestLayoutIsRecognizedByItsShape(t *testing.T) {
	type (
		queue   = *memberlist.TransmitLimitedQueue
		renamed struct {
			memberlist.Node
			Incarnation uint32
			State       memberlist.NodeStateType
		}
		reordered struct {
			Incarnation uint32
			State       memberlist.NodeStateType
			memberlist.Node
		}
		stateless struct {
			memberlist.Node
			Incarnation uint32
		}
	)
	for i, test := range []struct {
		list reflect.Type
		want string
	}{
		{listType[queue, atomic.Uint32, []*renamed](), "<nil>"},
		{listType[queue, uint32, []*renamed](), "<nil>"},
		{listType[int, uint32, []*renamed](), "broadcast queue"},
		{listType[queue, uint64, []*renamed](), "incarnation counter"},
		{listType[queue, uint32, []renamed](), "state of a member"},
		{listType[queue, uint32, []*int](), "state of a member"},
		{listType[queue, uint32, []*reordered](), "state of a member"},
		{listType[queue, uint32, []*stateless](), "state of a member"},
	} {
		if _, err := layoutOf(test.list); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%d: got %v, want %q", i, err, test.want)
		}
	}
}
