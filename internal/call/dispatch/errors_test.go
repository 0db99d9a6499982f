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
	if got := Policies(); got[0] != rpc.RoundRobin || slices.Contains(got, Bounded) {
		t.Errorf("policies of calls to any node: %v", got)
	}
}

func TestUntypedReturnsErrorsInsteadOfPanicking(t *testing.T) {
	for _, name := range []string{"", "a b", "a\x7f", "grüße", strings.Repeat("x", 129)} {
		if _, err := Untyped(name); rpc.CodeOf(err) != rpc.InvalidArgument {
			t.Errorf("%q: %v", name, err)
		}
	}
	if spec, err := UntypedStream("a.B", rpc.Idempotent(), rpc.Inline()); err != nil || spec.Name() != "a.B" || !spec.Idempotent() {
		t.Errorf("%+v, %v", spec, err)
	}
}
