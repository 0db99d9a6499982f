package archtest

import (
	"bytes"
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	module   = "github.com/meshnode/meshnode/"
	repoRoot = "../../.."
)

var update = flag.Bool("update", false, "regenerate api.txt and docs/reference/logs.md")

// listedPackage is the output of go list for one package.
type listedPackage struct {
	ImportPath, Name, Dir, Export    string
	GoFiles, IgnoredGoFiles, Imports []string
}

// goList runs go list in the repository root.
func goList(t *testing.T, args ...string) (pkgs []listedPackage) {
	t.Helper()
	const fields = "-json=ImportPath,Name,Dir,GoFiles,IgnoredGoFiles,Imports"
	flags := []string{"list", fields}
	if slices.Contains(args, "-export") {
		flags[1] += ",Export" // asking for this field compiles the packages
	}
	var stderr bytes.Buffer
	cmd := exec.Command("go", append(flags, args...)...)
	cmd.Dir, cmd.Stderr = repoRoot, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list %v: %v\n%s", args, err, &stderr)
	}
	for dec := json.NewDecoder(bytes.NewReader(out)); dec.More(); {
		var p listedPackage
		if err := dec.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(p.ImportPath, module) {
			// go test does not see what a subprocess reads. Reading the directory here invalidates
			// the cached test result when the package changes.
			_, _ = os.ReadDir(p.Dir)
		}
		pkgs = append(pkgs, p)
	}
	return pkgs
}

// allPackages caches the packages of the module. The tests do not run in parallel.
var allPackages []listedPackage

// productPackages returns the packages of the module, except test support and examples.
func productPackages(t *testing.T) []listedPackage {
	t.Helper()
	if allPackages == nil {
		allPackages = goList(t, "./...")
	}
	support := regexp.MustCompile(`^` + module + `(examples|entity/examples|internal/checks|internal/demo|tests)(/|$)`)
	return slices.DeleteFunc(slices.Clone(allPackages), func(p listedPackage) bool { return support.MatchString(p.ImportPath) })
}

// parse parses the package's non-test files for all platforms and build tags.
func (p listedPackage) parse(t *testing.T, fset *token.FileSet) (files []*ast.File) {
	t.Helper()
	for _, name := range slices.Concat(p.GoFiles, p.IgnoredGoFiles) {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	return files
}

// checkGenerated compares a checked-in file with generate(its content), or rewrites it if -update
// is set. name is relative to the repository root.
func checkGenerated(t *testing.T, name string, generate func(old string) string) {
	t.Helper()
	path := filepath.Join(repoRoot, name)
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	old := string(data)
	want := generate(old)
	if old == want {
		return
	}
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Errorf("%s is out of date; run go test ./internal/checks/archtest -update\n%s%s",
		name, linesOnlyIn(old, want, "- "), linesOnlyIn(want, old, "+ "))
}

// linesOnlyIn returns the lines of a that b lacks, each with the prefix.
func linesOnlyIn(a, b, prefix string) (out string) {
	other := slices.Collect(strings.Lines(b))
	for line := range strings.Lines(a) {
		if !slices.Contains(other, line) {
			out += prefix + line
		}
	}
	return out
}

// isPublic reports whether other modules can import the package.
func (p listedPackage) isPublic() bool {
	return p.Name != "main" && !strings.Contains(p.ImportPath+"/", "/internal/")
}

// isUnstable reports whether the package's comment excludes it from the compatibility promise.
func (p listedPackage) isUnstable(t *testing.T) bool {
	t.Helper()
	return slices.ContainsFunc(p.parse(t, token.NewFileSet()), func(f *ast.File) bool {
		return strings.Contains(f.Doc.Text(), "This package is unstable")
	})
}
