package archtest

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const apiHeader = "# The stable API. Regenerate with: go -C tests test ./archtest -update\n"

// TestAPIListing keeps api.txt current, so that every change to the public API shows in review.
func TestAPIListing(t *testing.T) {
	checkGenerated(t, "api.txt", func(string) string { return apiListing(t) })
}

// Other modules could use such a member. Packages extension and rpcstate show the alternative.
func TestNoPublicTypeHasAnInternalMember(t *testing.T) {
	for _, line := range regexp.MustCompile(`(?m)^\S+ (field \w+\.|method \S+ )Internal\b.*`).FindAllString(apiListing(t), -1) {
		t.Error(line)
	}
}

// cachedListing is the result of apiListing.
var cachedListing string

func apiListing(t *testing.T) string {
	t.Helper()
	if cachedListing != "" {
		return cachedListing
	}
	var public []string
	unstable := map[string]bool{}
	for _, p := range productPackages(t) {
		if p.isPublic() {
			p.addUnstable(t, unstable)
		}
		if p.isPublic() && !p.isUnstable(t) {
			public = append(public, p.ImportPath)
		}
	}
	exportFile := exportFiles(t, public...)
	listing := apiHeader
	for _, path := range public {
		fset := token.NewFileSet()
		pkg, err := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) {
			return os.Open(exportFile[path])
		}).Import(path)
		if err != nil {
			t.Fatal(err)
		}
		listing += "\n"
		for _, line := range (api{pkg, fset, unstable}).lines() {
			listing += strings.TrimPrefix(path, module) + ": " + line + "\n"
		}
	}
	cachedListing = listing
	return listing
}

func placeOf(pkg string, at token.Position) string {
	return fmt.Sprint(pkg, "/", filepath.Base(at.Filename), ":", at.Line)
}

var marksUnstable = regexp.MustCompile(`(?i)\bunstable:|implements store\.`)

// addUnstable adds the places of the declarations whose comments mark them. A field's mark also covers the later fields.
func (p listedPackage) addUnstable(t *testing.T, places map[string]bool) {
	fset := token.NewFileSet()
	mark := func(n ast.Node, doc *ast.CommentGroup) {
		if marksUnstable.MatchString(doc.Text()) {
			places[placeOf(p.ImportPath, fset.Position(n.Pos()))] = true
		}
	}
	for _, file := range p.parse(t, fset) {
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				mark(n, n.Doc)
			case *ast.GenDecl:
				mark(n, n.Doc)
			case *ast.StructType:
				for i, marked := range n.Fields.List {
					for _, field := range n.Fields.List[i:] {
						mark(field, marked.Doc)
					}
				}
			}
		}
	}
}

// api formats the stable names of a package.
type api struct {
	pkg      *types.Package
	fset     *token.FileSet
	unstable map[string]bool // by placeOf
}

func (a api) isStable(obj types.Object) bool {
	return obj.Exported() && (obj.Pkg() == nil || !a.unstable[placeOf(obj.Pkg().Path(), a.fset.Position(obj.Pos()))])
}

// lines returns one line per exported name, field and method.
func (a api) lines() (lines []string) {
	for _, name := range a.pkg.Scope().Names() {
		if !a.isStable(a.pkg.Scope().Lookup(name)) {
			continue
		}
		switch obj := a.pkg.Scope().Lookup(name).(type) {
		case *types.Const:
			lines = append(lines, fmt.Sprintf("const %s %s = %s", name, a.format(obj.Type()), obj.Val()))
		case *types.Var:
			lines = append(lines, fmt.Sprintf("var %s %s", name, a.format(obj.Type())))
		case *types.Func:
			lines = append(lines, "func "+a.signature(obj))
		case *types.TypeName:
			lines = slices.Concat(lines, []string{a.declaration(obj)}, a.fields(name, obj.Type()), a.methods(name, obj.Type()))
		}
	}
	return lines
}

func (a api) declaration(obj *types.TypeName) string {
	head := "type " + a.format(obj.Type())
	if obj.IsAlias() {
		return head + " = " + a.format(types.Unalias(obj.Type()))
	}
	switch underlying := obj.Type().Underlying().(type) {
	case *types.Struct:
		return head + " struct"
	case *types.Interface:
		if underlying.IsMethodSet() {
			return head + " interface"
		}
	}
	return head + " " + a.format(obj.Type().Underlying())
}

// fields includes the fields promoted from unexported embedded structs.
func (a api) fields(owner string, typ types.Type) (lines []string) {
	if pointer, ok := typ.(*types.Pointer); ok {
		typ = pointer.Elem()
	}
	s, ok := typ.Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	for f := range s.Fields() {
		if a.isStable(f) {
			lines = append(lines, fmt.Sprintf("field %s.%s %s", owner, f.Name(), a.format(f.Type())))
		} else if f.Embedded() {
			lines = append(lines, a.fields(owner, f.Type())...)
		}
	}
	return lines
}

// methods includes promoted methods.
func (a api) methods(owner string, typ types.Type) (lines []string) {
	onValue := types.NewMethodSet(typ)
	all := onValue
	if !types.IsInterface(typ) {
		all = types.NewMethodSet(types.NewPointer(typ))
	}
	for m := range all.Methods() {
		if !a.isStable(m.Obj()) {
			continue
		}
		receiver := owner
		if onValue.Lookup(nil, m.Obj().Name()) == nil {
			receiver = "*" + owner
		}
		lines = append(lines, fmt.Sprintf("method (%s) %s", receiver, a.signature(m.Obj())))
	}
	return lines
}

func (a api) signature(fn types.Object) string {
	return fn.Name() + strings.TrimPrefix(a.format(fn.Type()), "func")
}

// format qualifies internal types with their path, so that a leak stands out.
func (a api) format(typ types.Type) string {
	return types.TypeString(typ, func(p *types.Package) string {
		switch {
		case p == a.pkg:
			return ""
		case strings.Contains(p.Path(), "/internal/"):
			return strings.TrimPrefix(p.Path(), module)
		}
		return p.Name()
	})
}

// Other modules cannot name such a type, or read its documentation.
func TestNoStableSignatureNamesAnInternalType(t *testing.T) {
	for _, line := range regexp.MustCompile(`(?m)^\S+: .*\binternal/.*`).FindAllString(apiListing(t), -1) {
		t.Error(line)
	}
}
