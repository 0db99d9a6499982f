package archtest

import (
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the fields and the last table of docs/logs.md anew")

// logged are the packages whose lines docs/logs.md lists.
var logged = []string{"node/...", "membership", "outbox", "entity/...", "gateway", "transport", "telemetry", "internal/mesh", "internal/codec/mprpc", "cmd/meshnode/..."}

// otherLines is the heading above the table of the lines that need no explanation.
const otherLines = "## All other lines"

// TestLogsDocumented holds docs/logs.md against the code. The page has a row for each line that a
// node logs at the level info or above, with its level and fields.
func TestLogsDocumented(t *testing.T) {
	pkgs, err := loaded()
	if err != nil {
		t.Fatal(err)
	}
	rows := logRows(LogLines(slices.DeleteFunc(slices.Clone(pkgs), func(p *Package) bool { return !matchAny(logged, p.Path) })))
	if len(rows) < 50 {
		t.Fatalf("the code has %d lines only", len(rows))
	}
	name := filepath.Join(repository, "docs", "logs.md")
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	want := logPage(string(text), rows)
	if *update {
		if err := os.WriteFile(name, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(text) != want {
		t.Error("docs/logs.md differs from what the code logs; go test ./internal/checks/archtest -run LogsDocumented -update mends it")
	}
}

// logRows returns the first three cells of the row of each message: level, message and fields.
func logRows(lines []LogLine) map[string]string {
	byMessage := make(map[string]LogLine)
	for _, l := range lines {
		if strings.Trim(l.Message, "… ") == "" {
			continue
		}
		l.Fields = append(byMessage[l.Message].Fields, l.Fields...)
		byMessage[l.Message] = l
	}
	rows := make(map[string]string)
	for message, l := range byMessage {
		slices.Sort(l.Fields)
		fields := strings.Join(slices.Compact(l.Fields), "`, `")
		if fields != "" {
			fields = "`" + fields + "`"
		}
		rows[message] = "| " + l.Level + " | " + message + " | " + fields + " |"
	}
	return rows
}

// logPage returns the page with the rows as they should be. Explanations stay, rows of lines that
// the code has no more go, and new lines come into the last table.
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
