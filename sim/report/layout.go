package report

import (
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// textWriter buffers lines for a terminal. No line is wider than columns, except for single long
// words and for commands, which must stay on one line to be copied.
type textWriter struct {
	b        strings.Builder
	columns  int
	coloured bool
}

func newTextWriter(columns int, styles []Style) *textWriter {
	if columns <= 0 {
		columns = 80
	}
	return &textWriter{columns: max(columns, 40), coloured: slices.Contains(styles, Coloured)}
}

// ANSI escape codes.
const (
	bold  = "\x1b[1m"
	red   = "\x1b[1;31m"
	green = "\x1b[32m"
	plain = "\x1b[0m"
)

func (s *textWriter) line(text string) { s.b.WriteString(strings.TrimRight(text, " ") + "\n") }

// painted writes a line in one colour.
func (s *textWriter) painted(colour, text string) {
	if s.coloured {
		text = colour + text + plain
	}
	s.line(text)
}

// wrapped writes text after the prefix lead, with word wrapping and a hanging indent.
func (s *textWriter) wrapped(lead, text string) {
	indent := utf8.RuneCountInString(lead)
	for i, part := range wrap(text, max(s.columns-indent, 20)) {
		if i > 0 {
			lead = strings.Repeat(" ", indent)
		}
		s.line(lead + part)
	}
}

func (s *textWriter) writeTo(w io.Writer) error {
	_, err := io.WriteString(w, s.b.String())
	return err
}

// wrap breaks text between words. It returns at least one line.
func wrap(text string, columns int) []string {
	var lines []string
	line, width := "", 0
	for _, word := range strings.Fields(text) {
		long := utf8.RuneCountInString(word)
		if width > 0 && width+1+long > columns {
			lines = append(lines, line)
			line, width = "", 0
		}
		if width > 0 {
			line, width = line+" ", width+1
		}
		line, width = line+word, width+long
	}
	return append(lines, line)
}

// left and right pad text with blanks to the given number of columns.
func left(text string, columns int) string {
	return text + strings.Repeat(" ", max(columns-utf8.RuneCountInString(text), 0))
}

func right(text string, columns int) string {
	return strings.Repeat(" ", max(columns-utf8.RuneCountInString(text), 0)) + text
}

// widest returns the number of columns of the widest text.
func widest(texts ...string) int {
	n := 0
	for _, text := range texts {
		n = max(n, utf8.RuneCountInString(text))
	}
	return n
}
