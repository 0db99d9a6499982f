package dispatch

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

func TestCodesListsEveryNamedCode(t *testing.T) {
	t.Parallel()
	var want []rpc.Code
	for code := range rpc.Code(100) {
		if !strings.HasPrefix(code.String(), "Code(") {
			want = append(want, code)
		}
	}
	if got := Codes(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestMarkNotExecuted(t *testing.T) {
	t.Parallel()
	e := rpc.Errorf(rpc.Unavailable, "x")
	marked := MarkNotExecuted(e, true)
	if rpc.NotExecuted(e) || !rpc.NotExecuted(marked) || rpc.NotExecuted(MarkNotExecuted(marked, false)) {
		t.Error("NotExecuted does not follow the mark")
	}
	if MarkNotExecuted(e, false) != e || MarkNotExecuted(marked, true) != marked {
		t.Error("an error that needs no change was copied")
	}
}

func TestPolicies(t *testing.T) {
	t.Parallel()
	if got := Policies(); got[0] != rpc.RoundRobin || slices.Contains(got, rpc.Bounded) {
		t.Errorf("policies of calls to any node: %v", got)
	}
}
