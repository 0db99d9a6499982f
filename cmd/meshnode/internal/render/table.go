package render

import (
	"strings"
	"unicode/utf8"
)

// Table is a text table with aligned columns.
type Table struct {
	head  []string
	right []bool // per column: right-aligned
	rows  [][]string
}

// NewTable returns a table with the given headings. A heading that starts with ">" right-aligns its
// column.
func NewTable(heads ...string) *Table {
	t := &Table{}
	for _, head := range heads {
		name, right := strings.CutPrefix(head, ">")
		t.head = append(t.head, name)
		t.right = append(t.right, right)
	}
	return t
}

// Add appends a row.
func (t *Table) Add(cells ...string) { t.rows = append(t.rows, cells) }

// Lines returns the heading and the rows, without trailing spaces.
func (t *Table) Lines() []string {
	all := append([][]string{t.head}, t.rows...)
	widths := make([]int, len(t.head))
	for _, row := range all {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	lines := make([]string, len(all))
	for i, row := range all {
		var b strings.Builder
		for col, cell := range row {
			if col > 0 {
				b.WriteString("  ")
			}
			blanks := strings.Repeat(" ", widths[col]-utf8.RuneCountInString(cell))
			if t.right[col] {
				b.WriteString(blanks + cell)
			} else {
				b.WriteString(cell + blanks)
			}
		}
		lines[i] = strings.TrimRight(b.String(), " ")
	}
	return lines
}

// Colored is like Lines, but dims the heading and colors each row with color(index of the row).
func (t *Table) Colored(color func(row int) string) []Line {
	texts := t.Lines()
	lines := []Line{{texts[0], Dim}}
	for row, text := range texts[1:] {
		lines = append(lines, Line{text, color(row)})
	}
	return lines
}
