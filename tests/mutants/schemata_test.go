//go:build process

package mutants

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// activeMutant is the environment variable that switches on a mutant of the schemata.
const activeMutant = "ACTIVE_MUTANT"

// schemata compiles many mutants into one program, because a build for each takes much longer than its test. A function
// that a mutant changes begins with a branch to the changed copy of its body.
//
// Invariant: unless activeMutant names one of them, the program behaves like the original.
type schemata struct {
	files map[string]*goFile
	has   map[string]bool // by the mutant's name
}

// goFile is a source file, cut at the start and the end of each function's body.
type goFile struct {
	pkg       string
	outside   []string // the text before each body, and after the last
	functions []function
}

type function struct {
	body string // without its braces
	// signature and arguments declare and call a function literal that can have the same body.
	signature, arguments string
	hasResults           bool
	branches             string // to the mutants' bodies
}

func parseGoFile(source string) (*goFile, error) {
	parsed, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	text := func(from, to token.Pos) string { return source[from-parsed.FileStart : to-parsed.FileStart] }
	file := &goFile{pkg: parsed.Name.Name}
	end := parsed.FileStart
	for _, decl := range parsed.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Body == nil {
			continue
		}
		var params, arguments []string
		for _, field := range f.Type.Params.List {
			for _, name := range field.Names {
				if name.Name != "_" {
					paramType := text(field.Type.Pos(), field.Type.End())
					if element, isVariadic := strings.CutPrefix(paramType, "..."); isVariadic {
						paramType = "[]" + element
					}
					params = append(params, name.Name+" "+paramType)
					arguments = append(arguments, name.Name)
				}
			}
		}
		file.outside = append(file.outside, text(end, f.Body.Lbrace+1))
		file.functions = append(file.functions, function{
			body:       text(f.Body.Lbrace+1, f.Body.Rbrace),
			signature:  "func(" + strings.Join(params, ", ") + text(f.Type.Params.Closing, f.Body.Lbrace),
			arguments:  strings.Join(arguments, ", "),
			hasResults: f.Type.Results != nil,
		})
		end = f.Body.Rbrace
	}
	file.outside = append(file.outside, text(end, parsed.FileEnd))
	return file, nil
}

// newSchemata includes the mutants that change nothing but the bodies of functions.
func newSchemata(t *testing.T, mutants []mutant) *schemata {
	s := &schemata{files: map[string]*goFile{}, has: map[string]bool{}}
	for _, m := range mutants {
		s.has[m.Name] = s.add(t, &m)
	}
	return s
}

func (s *schemata) add(t *testing.T, m *mutant) bool {
	bodies := map[*function]string{}
	for path, source := range m.apply(t) {
		edited, err := parseGoFile(source)
		if err != nil || strings.HasSuffix(path, "_test.go") {
			return false
		}
		if s.files[path] == nil {
			if s.files[path], err = parseGoFile(read(t, filepath.Join(repoRoot, path))); err != nil {
				t.Fatal(err)
			}
		}
		original := s.files[path]
		if !slices.Equal(original.outside, edited.outside) {
			return false
		}
		for i, f := range edited.functions {
			if f.body == original.functions[i].body {
				continue
			}
			if strings.Contains(f.body, "recover()") { // It has no effect one call deeper.
				return false
			}
			bodies[&original.functions[i]] = f.body
		}
	}
	for f, body := range bodies {
		format := "\nif activeMutant == %q { %s{%s}(%s); return }\n"
		if f.hasResults {
			format = "\nif activeMutant == %q { return %s{%s}(%s) }\n"
		}
		f.branches += fmt.Sprintf(format, m.Name, f.signature, body, f.arguments)
	}
	return true
}

// sources returns the changed and the added files.
func (s *schemata) sources() map[string]string {
	sources := map[string]string{}
	for path, file := range s.files {
		for i, f := range file.functions {
			sources[path] += file.outside[i] + f.branches + f.body
		}
		sources[path] += file.outside[len(file.functions)]
		const declaration = "package %s\nimport \"os\"\nvar activeMutant = os.Getenv(%q)\n"
		sources[filepath.Join(filepath.Dir(path), "activemutant.go")] = fmt.Sprintf(declaration, file.pkg, activeMutant)
	}
	return sources
}
