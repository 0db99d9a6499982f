package main

import (
	"bytes"
	"fmt"
	"io"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// writeTables prints one table for each size and number of callers, in the order of the rows.
func writeTables(w io.Writer, rows []row, baseline string) error {
	var b bytes.Buffer
	for len(rows) > 0 {
		n := 1
		for n < len(rows) && rows[n].Size == rows[0].Size && rows[n].Callers == rows[0].Callers {
			n++
		}
		fmt.Fprintf(&b, "%s, %s\n", sizeText(rows[0].Size), benchkit.CallersText(rows[0].Callers))
		writeTable(&b, rows[:n], baseline)
		if rows = rows[n:]; len(rows) > 0 {
			b.WriteByte('\n')
		}
	}
	_, err := w.Write(b.Bytes())
	return err
}

// writeTable writes one table with left-aligned names and right-aligned numbers.
func writeTable(b *bytes.Buffer, rows []row, baseline string) {
	lines := [][]string{{"peer", "calls/s", "p50 µs", "p99 µs", "rate / " + baseline, "p50 / " + baseline}}
	for _, r := range rows {
		lines = append(lines, []string{
			r.Peer, benchkit.Grouped(r.Calls), benchkit.Short(r.P50), benchkit.Short(r.P99), benchkit.Short(r.Ratio), benchkit.Short(r.P50Ratio),
		})
	}
	benchkit.Align(b, lines)
}

func sizeText(size int) string {
	if size >= 1024 && size%1024 == 0 {
		return fmt.Sprintf("%d KiB", size/1024)
	}
	return fmt.Sprintf("%d B", size)
}
