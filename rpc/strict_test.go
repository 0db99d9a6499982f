package rpc_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

func TestStrictRefusesOnlyUnknownOptionsThatAreSet(t *testing.T) {
	type request struct{ Inner struct{ Known int } }
	strict := rpc.NewMethod[request, int]("a.Strict", rpc.Strict()).Spec().Request()
	lenient := rpc.NewMethod[request, int]("a.Lenient").Spec().Request()
	for value, isSet := range map[any]bool{nil: false, false: false, 0: false, "": false, true: true, 1: true, "x": true} {
		body, _ := rpc.Encode(nil, map[string]map[string]any{"Inner": {"Known": 1, "dry_run": value}})
		if _, err := strict.Decode(body); strings.Contains(fmt.Sprint(err), `"dry_run": unknown field`) != isSet || !isSet && err != nil {
			t.Errorf("%#v: %v", value, err)
		}
		if _, err := lenient.Decode(body); err != nil {
			t.Error(err)
		}
	}
}
