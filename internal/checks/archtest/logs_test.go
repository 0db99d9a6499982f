package archtest

import (
	"go/ast"
	"go/token"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// otherLines is the heading of the table of log messages that need no explanation.
const otherLines = "## All other lines"

// TestLogsDocumented checks that docs/logs.md has a row, with level and fields, for each message
// that product code logs at info level or above.
func TestLogsDocumented(t *testing.T) {
	var lines []logLine
	for _, p := range productPackages(t) {
		for _, f := range p.parse(t, token.NewFileSet()) {
			lines = append(lines, logLines(f)...)
		}
	}
	rows := logRows(lines)
	if len(rows) < 50 {
		t.Fatalf("found only %d log messages; the extraction is broken", len(rows))
	}
	checkGenerated(t, "docs/logs.md", func(old string) string { return logPage(old, rows) })
}

// zerolog writes a duration as a bare number of milliseconds, so the field name must give the unit.
func TestLoggedDurationsHaveUnit(t *testing.T) {
	for _, p := range productPackages(t) {
		fset := token.NewFileSet()
		for _, f := range p.parse(t, fset) {
			for n := range ast.Preorder(f) {
				call, method := methodCall(n)
				isDuration := slices.Contains([]string{"Dur", "Durs", "TimeDiff"}, method) && len(call.Args) >= 2
				if isDuration && !strings.HasSuffix(textOf(call.Args[0]), "_ms") {
					t.Errorf("%s: the name of a duration field must end in _ms", fset.Position(call.Args[0].Pos()))
				}
			}
		}
	}
}

// methodCall returns the call and the method name if n has the form x.Method(...).
func methodCall(n ast.Node) (*ast.CallExpr, string) {
	if call, ok := n.(*ast.CallExpr); ok {
		if sel, ok := call.Fun.(*ast.SelectorExpr); ok {
			return call, sel.Sel.Name
		}
	}
	return nil, ""
}

// logLine describes one zerolog statement.
type logLine struct {
	level   string   // empty if chosen at run time
	message string   // "…" replaces parts that are not string literals
	fields  []string // excluding the logger's context fields
}

// logLines returns the zerolog statements of a file at info level and above.
func logLines(f *ast.File) (lines []logLine) {
	for _, decl := range f.Decls {
		for n := range ast.Preorder(decl) {
			if call, method := methodCall(n); method == "Msg" && len(call.Args) == 1 {
				if line := parseLogLine(decl, call); line.level != "debug" && line.level != "trace" {
					lines = append(lines, line)
				}
			}
		}
	}
	return lines
}

// parseLogLine describes the statement that ends in the given Msg call. If the event is held in a
// variable, it includes the fields added to that variable anywhere in fn.
func parseLogLine(fn ast.Node, msg *ast.CallExpr) logLine {
	line := logLine{message: textOf(msg.Args[0])}
	event := line.addChain(msg)
	if event == "" {
		return line
	}
	for n := range ast.Preorder(fn) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			if to, ok := n.Lhs[0].(*ast.Ident); ok && to.Name == event {
				line.addChain(n.Rhs[0])
			}
		case *ast.ExprStmt:
			if new(logLine).addChain(n.X) == event {
				line.addChain(n.X)
			}
		}
	}
	return line
}

// levels are the Logger methods that start an event.
var levels = []string{"Trace", "Debug", "Info", "Warn", "Error"}

// addChain records the level and fields of a chain of method calls. If the chain starts at an event
// variable instead of a logger, it returns the variable's name.
func (l *logLine) addChain(chain ast.Expr) (variable string) {
	if id, ok := chain.(*ast.Ident); ok {
		return id.Name
	}
	call, method := methodCall(chain)
	switch {
	case call == nil:
		return ""
	case slices.Contains(levels, method) && len(call.Args) == 0:
		l.level = strings.ToLower(method)
		return ""
	case method == "Err":
		l.fields = append(l.fields, "error")
	case len(call.Args) == 2 && textOf(call.Args[0]) != "…":
		l.fields = append(l.fields, textOf(call.Args[0]))
	}
	return l.addChain(call.Fun.(*ast.SelectorExpr).X)
}

// textOf returns the value of a string expression, with "…" for parts that are not literals.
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

// logRows returns the first three cells of the row of each message: level, message and fields.
func logRows(lines []logLine) map[string]string {
	byMessage := make(map[string]logLine)
	for _, l := range lines {
		if strings.Trim(l.message, "… ") == "" {
			continue
		}
		l.fields = append(byMessage[l.message].fields, l.fields...)
		byMessage[l.message] = l
	}
	rows := make(map[string]string)
	for message, l := range byMessage {
		slices.Sort(l.fields)
		fields := strings.Join(slices.Compact(l.fields), "`, `")
		if fields != "" {
			fields = "`" + fields + "`"
		}
		rows[message] = "| " + l.level + " | " + message + " | " + fields + " |"
	}
	return rows
}

// logPage updates the rows of docs/logs.md. It keeps the explanations, removes the rows of deleted
// messages, and adds new messages to the last table.
func logPage(page string, rows map[string]string) string {
	explained, _, _ := strings.Cut(page, otherLines)
	rest := maps.Clone(rows)
	var out strings.Builder
	for line := range strings.Lines(explained) {
		cells := strings.SplitN(line, "|", 5)
		if len(cells) < 5 || !isLevel(strings.TrimSpace(cells[1])) {
			out.WriteString(line)
			continue
		}
		message := strings.TrimSpace(cells[2])
		if row, ok := rows[message]; ok {
			out.WriteString(row + cells[4])
			delete(rest, message)
		}
	}
	out.WriteString(otherLines + "\n\n| level | message | fields |\n|---|---|---|\n")
	for _, message := range slices.Sorted(maps.Keys(rest)) {
		out.WriteString(rest[message] + "\n")
	}
	return out.String()
}

func isLevel(text string) bool {
	return slices.ContainsFunc(levels, func(level string) bool { return strings.EqualFold(level, text) })
}
