package archtest

import (
	"go/ast"
	"go/token"
	"slices"
	"strconv"
	"strings"
)

// LogLine is a line that the code writes to its log.
type LogLine struct {
	File    string
	Level   string   // empty: it depends
	Message string   // with "…" for parts that depend
	Fields  []string // sorted, without those of the logger
}

// LogLines returns what the packages log with zerolog, at the level info and above, tests aside.
func LogLines(pkgs []*Package) (lines []LogLine) {
	for _, p := range pkgs {
		for _, f := range p.Files {
			if f.Test() {
				continue
			}
			for _, decl := range f.AST.Decls {
				fn, ok := decl.(*ast.FuncDecl)
				if !ok || fn.Body == nil {
					continue
				}
				ast.Inspect(fn.Body, func(n ast.Node) bool {
					if line, ok := logLine(fn.Body, n); ok && line.Level != "debug" && line.Level != "trace" {
						line.File = f.Path
						lines = append(lines, line)
					}
					return true
				})
			}
		}
	}
	return lines
}

// logLine returns the line that n writes, if n is a call of Event.Msg within body.
func logLine(body ast.Node, n ast.Node) (line LogLine, ok bool) {
	call, ok := n.(*ast.CallExpr)
	if !ok || len(call.Args) != 1 {
		return line, false
	}
	msg, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || msg.Sel.Name != "Msg" {
		return line, false
	}
	line.Message = textOf(call.Args[0])
	event := line.follow(msg.X)
	if event != "" { // an event in a variable: what is added to it anywhere counts
		ast.Inspect(body, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.AssignStmt:
				if to, ok := n.Lhs[0].(*ast.Ident); ok && to.Name == event {
					line.follow(n.Rhs[0])
				}
			case *ast.ExprStmt:
				if of := (&LogLine{}).follow(n.X); of == event {
					line.follow(n.X)
				}
			}
			return true
		})
	}
	slices.Sort(line.Fields)
	line.Fields = slices.Compact(line.Fields)
	return line, true
}

// levels are the methods of a logger that begin a line.
var levels = []string{"Trace", "Debug", "Info", "Warn", "Error"}

// follow adds the fields and the level of a chain of calls. It returns the variable that the chain
// begins with, if that is an event.
func (l *LogLine) follow(chain ast.Expr) (variable string) {
	for {
		switch x := chain.(type) {
		case *ast.Ident:
			return x.Name
		case *ast.CallExpr:
			method, ok := x.Fun.(*ast.SelectorExpr)
			if !ok {
				return ""
			}
			switch name := method.Sel.Name; {
			case slices.Contains(levels, name) && len(x.Args) == 0:
				l.Level = strings.ToLower(name)
				return ""
			case name == "Err":
				l.Fields = append(l.Fields, "error")
			case len(x.Args) == 2:
				if key := textOf(x.Args[0]); key != "…" {
					l.Fields = append(l.Fields, key)
				}
			}
			chain = method.X
		default:
			return ""
		}
	}
}

// textOf returns the text of an expression, with "…" for what is not a constant.
func textOf(x ast.Expr) string {
	switch x := x.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(x.Value); err == nil && x.Kind == token.STRING {
			return text
		}
	case *ast.BinaryExpr:
		return textOf(x.X) + textOf(x.Y)
	}
	return "…"
}
