package textfile_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/meshnode/meshnode/internal/base/textfile"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func joinLines(r io.Reader, limit int) (string, error) {
	var text strings.Builder
	for line, err := range textfile.Lines(r, limit) {
		if err != nil {
			return "", err
		}
		text.WriteString(string(line) + "\n")
	}
	return text.String(), nil
}

func TestAllFormsGiveTheSameText(t *testing.T) {
	for _, want := range []string{"", "a", "münchen\n\n😀", strings.Repeat("é", 4096) + "\nb"} {
		for name, form := range testkit.TextForms(want) {
			all, allErr := textfile.ReadAll(iotest.OneByteReader(strings.NewReader(form)), textfile.MaxSize)
			lines, linesErr := joinLines(iotest.OneByteReader(strings.NewReader(form)), textfile.MaxSize)
			if err := errors.Join(allErr, linesErr); err != nil || strings.TrimRight(string(all), "\n") != want || strings.TrimRight(lines, "\n") != want {
				t.Errorf("%s of %.20q: %.20q and %.20q, %v", name, want, all, lines, err)
			}
		}
	}
}

func TestOtherEncodingsAreRefused(t *testing.T) {
	for name, text := range map[string]string{
		"cp1252":               "a\ns3cret \xe9\n",
		"cp1252 after a BOM":   "\ufeffa\ns3cret \xe9",
		"UTF-16 without a BOM": "\n\x00a\x00",
	} {
		_, allErr := textfile.ReadAll(strings.NewReader(text), 100)
		_, linesErr := joinLines(strings.NewReader(text), 100)
		for _, err := range []error{allErr, linesErr} {
			if !errors.Is(err, textfile.ErrEncoding) || !strings.HasPrefix(err.Error(), "line 2 ") || strings.Contains(err.Error(), "s3cret") {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

// endless repeats a text, and counts the bytes.
type endless struct {
	text string
	read int
}

func (e *endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = e.text[(e.read+i)%len(e.text)]
	}
	e.read += len(b)
	return len(b), nil
}

func TestReadingStopsAtTheLimit(t *testing.T) {
	const limit, buffers = 100_000, 128 << 10
	file, line := &endless{text: "a\n"}, &endless{text: "a"}
	if _, err := textfile.ReadAll(file, limit); !errors.Is(err, textfile.ErrTooLong) || file.read > limit+buffers {
		t.Errorf("a file: %v after %d bytes", err, file.read)
	}
	if _, err := joinLines(line, limit); !errors.Is(err, textfile.ErrTooLong) || line.read > limit+buffers {
		t.Errorf("a line: %v after %d bytes", err, line.read)
	}
	if _, err := textfile.ReadAll(io.LimitReader(file, limit), limit); err != nil {
		t.Errorf("a file at the limit: %v", err)
	}
}

func TestLinesStream(t *testing.T) {
	const size = 16 << 20
	bytes := testkit.Allocated(func() {
		for _, err := range textfile.Lines(io.LimitReader(&endless{text: strings.Repeat("a", 99) + "\n"}, size), 100) {
			if err != nil {
				t.Fatal(err)
			}
		}
	})
	if bytes > size/16 {
		t.Errorf("%d bytes of lines allocate %d bytes", size, bytes)
	}
}

func TestLinesReportAFailedReadInPlaceOfAPartOfALine(t *testing.T) {
	for line, err := range textfile.Lines(io.MultiReader(strings.NewReader("half a key"), iotest.ErrReader(io.ErrClosedPipe)), 100) {
		if !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("got %q, %v", line, err)
		}
	}
}
