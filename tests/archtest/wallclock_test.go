package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// All tests in these directories run in real time.
var realTimeTests = []string{"tests/*", "entity/tests/*", "entity/store/postgres"}

func TestRealTimeTestsAssertNoTimeLimits(t *testing.T) {
	for _, dir := range realTimeTests {
		paths, err := filepath.Glob(filepath.Join(repoRoot, dir, "*.go"))
		if err != nil || len(paths) == 0 {
			t.Fatalf("%s has no tests: %v", dir, err)
		}
		for _, path := range paths {
			fset := token.NewFileSet()
			f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for _, limit := range timeLimits(f) {
				t.Errorf("%s: %s fails on a slow machine; use testkit.Timeout, or a target (see CONTRIBUTING.md)",
					fset.Position(limit.Pos()), types.ExprString(limit))
			}
		}
	}
}

func TestTimeLimitsAreDetected(t *testing.T) {
	const src = `package p
func f() {
	testkit.Eventually(t, 5*time.Second, "tuned", ok)
	testkit.Await(t, 2*testkit.Timeout, "generous", ch)
	testkit.Eventually(t, testkit.TargetTimeout(time.Second), "a target", ok)
	if err != nil || time.Since(began) > limit { t.Error() }
	if limit <= took { t.Fatalf("") }
	if took < delay { t.Error("too early") }
	if took > limit { t.Log("no failure") }
}`
	f, err := parser.ParseFile(token.NewFileSet(), "p.go", src, 0)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, limit := range timeLimits(f) {
		got = append(got, types.ExprString(limit))
	}
	if want := []string{"5 * time.Second", "time.Since(began) > limit", "limit <= took"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

var (
	waitFunction  = regexp.MustCompile(`^testkit\.(Eventually|Await)`)
	failingMethod = regexp.MustCompile(`\bt\.(Error|Fatal)f?$`)
	elapsedTime   = regexp.MustCompile(`^(time\.Since\(|(took|elapsed|slowest|fastest|longest)$)`)
)

// timeLimits finds the two usual forms of a limit: a wait with a timeout of its own, and a failure
// if too much time has elapsed. It goes by names, so it can miss others.
func timeLimits(f *ast.File) (found []ast.Expr) {
	for n := range ast.Preorder(f) {
		switch n := n.(type) {
		case *ast.CallExpr:
			if waitFunction.MatchString(types.ExprString(n.Fun)) && isOwnTimeout(n.Args[1]) {
				found = append(found, n.Args[1])
			}
		case *ast.IfStmt:
			if failsTest(n.Body) {
				found = append(found, upperBounds(n.Cond)...)
			}
		}
	}
	return found
}

func isOwnTimeout(timeout ast.Expr) bool {
	text := types.ExprString(timeout)
	return strings.Contains(text, "time.") && !strings.HasPrefix(text, "testkit.TargetTimeout(")
}

func failsTest(body *ast.BlockStmt) bool {
	for n := range ast.Preorder(body) {
		if call, ok := n.(*ast.CallExpr); ok && failingMethod.MatchString(types.ExprString(call.Fun)) {
			return true
		}
	}
	return false
}

// upperBounds returns the comparisons in a condition that hold if an elapsed time is large.
func upperBounds(cond ast.Expr) (found []ast.Expr) {
	for n := range ast.Preorder(cond) {
		comparison, ok := n.(*ast.BinaryExpr)
		if !ok {
			continue
		}
		var larger ast.Expr
		switch comparison.Op {
		case token.GTR, token.GEQ:
			larger = comparison.X
		case token.LSS, token.LEQ:
			larger = comparison.Y
		default:
			continue
		}
		if elapsedTime.MatchString(types.ExprString(larger)) {
			found = append(found, comparison)
		}
	}
	return found
}
