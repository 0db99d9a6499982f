//go:build process && linux

package samples

import (
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/scanner"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// goHeader has the imports of every fragment and context. A context can add others.
const goHeader = `package main
import (
	"context"; "encoding/json"; "errors"; "fmt"; "io"; "log"; "maps"; "strings"; "sync"; "time"
	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/entity/workflow"
)
`

var (
	goPackage  = regexp.MustCompile(`(?m)^package \w+`)
	goFunction = regexp.MustCompile(`(?m)^func `)
	goUnused   = regexp.MustCompile(`(declared|imported( as \w+)?) and not used`)
)

func (c *checker) checkGo(samples []sample) {
	fset := token.NewFileSet()
	imports := importer.ForCompiler(fset, "gc", c.openExportData)
	for page, samples := range byPage(samples) {
		var files []*ast.File
		for name, source := range c.goFiles(page, samples) {
			file, err := parser.ParseFile(fset, name, source, 0)
			if list, ok := errors.AsType[scanner.ErrorList](err); ok {
				c.reportGo(list[0].Pos, list[0].Msg)
				continue
			}
			file.Name.Name = "main"
			files = append(files, file)
		}
		config := types.Config{Importer: imports, Error: func(err error) {
			e, _ := errors.AsType[types.Error](err)
			if fset.File(e.Pos).Name() != "fragments.go" || !goUnused.MatchString(e.Msg) {
				c.reportGo(fset.Position(e.Pos), e.Msg)
			}
		}}
		_, _ = config.Check(page, fset, files, nil) // Error gets every error
	}
}

// goFiles turns a page into a package. Samples that are statements become nested blocks of one
// function, so that each can use or redeclare the names of the earlier ones.
func (c *checker) goFiles(page string, samples []sample) map[string]string {
	files := map[string]string{}
	path, context := c.context(page, ".go")
	declarations := "//line " + path + ":1\n" + goPackage.ReplaceAllString(context, "")
	var statements, braces string
	for _, s := range samples {
		code := fmt.Sprintf("//line %s:%d\n%s", s.page, s.line+1, s.code)
		switch {
		case goPackage.MatchString(code):
			files[fmt.Sprintf("%d.go", s.line)] = code
		case goFunction.MatchString(code):
			declarations += code
		default:
			statements += "{\n" + code
			braces += "}"
		}
	}
	files["fragments.go"] = goHeader + declarations + "func _() error {\n" + statements + braces + "\nreturn nil }"
	return files
}

func (c *checker) reportGo(at token.Position, message string) {
	c.reportf(sample{page: at.Filename}, at.Line, "%s", message)
}

func (c *checker) openExportData(path string) (io.ReadCloser, error) {
	out, err := exec.CommandContext(c.t.Context(), "go", "-C", filepath.Join(c.Root, "entity"), "list", "-export", "-f", "{{.Export}}", path).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, errors.New(string(exit.Stderr))
	}
	c.must(err)
	return os.Open(strings.TrimSpace(string(out)))
}
