package archtest

import (
	"fmt"
	"go/ast"
	"strings"
)

// checkSurface finds exported declarations of public packages that mention types of internal ones.
// A program cannot name such a type, nor read its documentation.
func checkSurface(r Rules, p *Package) []Problem {
	if p.Nested || !matchAny(r.Public, p.Path) {
		return nil
	}
	var out []Problem
	for _, f := range p.Files {
		if f.Test() || f.AST.Name.Name == "main" {
			continue
		}
		names := importNames(f)
		for _, decl := range f.AST.Decls {
			for _, shown := range surface(decl) {
				for node := range ast.Preorder(shown) {
					sel, ok := node.(*ast.SelectorExpr)
					if !ok {
						continue
					}
					imported, name := selector(names, sel)
					if strings.HasPrefix(imported, r.Module+"/") && strings.Contains(imported, "/internal/") {
						text := fmt.Sprintf("%s shows a type of %s: declare a type of this package", name, strings.TrimPrefix(imported, r.Module+"/"))
						out = append(out, f.problem("surface", sel.Pos(), name, text))
					}
				}
			}
		}
	}
	return out
}

// surface returns the types that a declaration shows to programs.
func surface(decl ast.Decl) []ast.Node {
	var out []ast.Node
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		if decl.Name.IsExported() && (decl.Recv == nil || ast.IsExported(receiverName(decl.Recv.List[0].Type))) {
			out = append(out, decl.Type)
		}
	case *ast.GenDecl:
		for _, spec := range decl.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				if spec.Name.IsExported() {
					out = append(out, shownOf(spec)...)
				}
			case *ast.ValueSpec:
				if spec.Type != nil && spec.Names[0].IsExported() {
					out = append(out, spec.Type)
				}
			}
		}
	}
	return out
}

// shownOf returns what an exported type shows. A type that is only defined by another one has its
// own methods and documentation, and shows nothing of it.
func shownOf(spec *ast.TypeSpec) []ast.Node {
	switch t := spec.Type.(type) {
	case *ast.SelectorExpr:
		if !spec.Assign.IsValid() {
			return nil
		}
	case *ast.StructType:
		var out []ast.Node
		for _, field := range t.Fields.List {
			if len(field.Names) == 0 || field.Names[0].IsExported() {
				out = append(out, field.Type)
			}
		}
		return out
	}
	return []ast.Node{spec.Type}
}
