package archtest

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"strings"
	"testing"
)

// The compiler compiles all methods of every instance of a generic type that a package can reach, even through
// unexported fields and methods. So each instance behind these types costs every package that uses them.
// See "Compile time" in CONTRIBUTING.md.
func TestCommonTypesReachFewGenericMethods(t *testing.T) {
	exportFile := exportFiles(t, module+"node", module+"node/client", module+"rpc", module+"entity", module+"entity/store")
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exportFile[path]) })
	for name, limit := range map[string]int{"rpc.Call": 0, "node.Node": 10, "node/client.Client": 0, "entity/store.Memory": 0, "entity.Context": 150} {
		path, typeName, _ := strings.Cut(name, ".")
		pkg, err := packages.Import(module + path)
		if err != nil {
			t.Fatal(err)
		}
		r := &reach{seen: map[string]bool{}}
		r.visit(pkg.Scope().Lookup(typeName).Type(), name)
		if r.methods > limit {
			t.Errorf("%s reaches %d methods of generic types; want at most %d:\n%s", name, r.methods, limit, strings.Join(r.paths, "\n"))
		}
	}
}

// reach collects the instances of generic types behind a type.
type reach struct {
	seen    map[string]bool
	methods int
	paths   []string // one to each instance
}

func (r *reach) visit(typ types.Type, path string) {
	switch typ := types.Unalias(typ).(type) {
	case *types.Named:
		r.visitNamed(typ, path)
	case *types.Map:
		r.visit(typ.Key(), path)
		r.visit(typ.Elem(), path)
	case interface{ Elem() types.Type }:
		r.visit(typ.Elem(), path)
	case *types.Struct:
		for field := range typ.Fields() {
			r.visit(field.Type(), path+"."+field.Name())
		}
	case *types.Interface:
		for method := range typ.Methods() {
			r.visit(method.Type(), path+"."+method.Name()+"()")
		}
	case *types.Signature:
		r.visit(typ.Params(), path)
		r.visit(typ.Results(), path)
	case *types.Tuple:
		for v := range typ.Variables() {
			r.visit(v.Type(), path)
		}
	}
}

func (r *reach) visitNamed(typ *types.Named, path string) {
	if r.seen[typ.String()] {
		return
	}
	r.seen[typ.String()] = true
	if typ.TypeArgs().Len() > 0 && typ.NumMethods() > 0 {
		r.methods += typ.NumMethods()
		r.paths = append(r.paths, fmt.Sprintf("%s: %s, with %d", path, typ.Obj().Name(), typ.NumMethods()))
	}
	r.visit(typ.Underlying(), path)
	for method := range typ.Methods() {
		r.visit(method.Type(), path+"."+method.Name()+"()")
	}
}
