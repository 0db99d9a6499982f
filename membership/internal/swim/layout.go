package swim

import (
	"fmt"
	"reflect"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
)

// layout locates the unexported fields of memberlist that this package needs. An application may link another version or
// a fork, so fields are recognized by their names and shapes, and never by the names of unexported types.
type layout struct {
	broadcasts  []int // index in Memberlist of a *TransmitLimitedQueue
	incarnation []int // index in Memberlist of a uint32 or an atomic.Uint32

	state            reflect.Type // of a member; its first field is a Node
	stateIncarnation []int        // index in state of a uint32
	stateHealth      []int        // index in state of a NodeStateType
}

// CheckMemberlist fails if a safeguard of this package cannot work with the linked memberlist.
func CheckMemberlist() error {
	_, err := layoutOf(reflect.TypeFor[memberlist.Memberlist]())
	return err
}

func layoutOf(list reflect.Type) (l layout, err error) {
	unsupported := func(part, consequence string) (layout, error) {
		return layout{}, fmt.Errorf("the linked github.com/hashicorp/memberlist is not supported: %s was not found, so %s; "+
			"remove the replace directive for it from go.mod, or use version 0.7.0", part, consequence)
	}
	if l.broadcasts = indexOf(list, "broadcasts", reflect.TypeFor[*memberlist.TransmitLimitedQueue]()); l.broadcasts == nil {
		return unsupported("its broadcast queue", "refutations could be lost")
	}
	if l.incarnation = indexOf(list, "incarnation", reflect.TypeFor[atomic.Uint32](), reflect.TypeFor[uint32]()); l.incarnation == nil {
		return unsupported("its incarnation counter", "messages about a previous process could evict this one")
	}
	if l.state = stateType(list); l.state != nil {
		l.stateIncarnation = indexOf(l.state, "Incarnation", reflect.TypeFor[uint32]())
		l.stateHealth = indexOf(l.state, "State", reflect.TypeFor[memberlist.NodeStateType]())
	}
	if l.stateIncarnation == nil || l.stateHealth == nil {
		return unsupported("its state of a member", "a node that was cut off could evict healthy members")
	}
	return l, nil
}

// indexOf returns the index of a struct's own field, or nil if there is none with that name and one of the types.
func indexOf(of reflect.Type, name string, types ...reflect.Type) []int {
	field, exists := of.FieldByName(name)
	for _, t := range types {
		if exists && field.Type == t && len(field.Index) == 1 {
			return field.Index
		}
	}
	return nil
}

// stateType returns T if the field nodes is a []*T, and T is a struct that begins with a Node. Otherwise it returns nil.
func stateType(list reflect.Type) reflect.Type {
	nodes, exists := list.FieldByName("nodes")
	if !exists || nodes.Type.Kind() != reflect.Slice || nodes.Type.Elem().Kind() != reflect.Pointer {
		return nil
	}
	state := nodes.Type.Elem().Elem()
	if state.Kind() != reflect.Struct || state.NumField() == 0 || state.Field(0).Type != reflect.TypeFor[memberlist.Node]() {
		return nil
	}
	return state
}
