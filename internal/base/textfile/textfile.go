// Package textfile reads the text files that users write. It accepts UTF-8 with or without a byte order mark, UTF-16 with
// one, and lines that end in LF or CRLF. Its functions return UTF-8 with LF. They guess no other encoding.
package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxSize is the limit of Read, in bytes of UTF-8.
const MaxSize = 1 << 20

var (
	// ErrEncoding means that a line has bytes that are not text.
	ErrEncoding = errors.New("is not UTF-8 text; save the file as UTF-8")
	// ErrTooLong means that a file or a line exceeds its limit.
	ErrTooLong = errors.New("is longer than its limit")
)

func decode(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// checkLine also rejects NUL, which is what UTF-16 without a byte order mark would leave in a key or a secret.
func checkLine(line []byte, number int) error {
	if !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
		return fmt.Errorf("line %d %w", number, ErrEncoding)
	}
	return nil
}

// Read is ReadUpTo with MaxSize.
func Read(path string) ([]byte, error) { return ReadUpTo(path, MaxSize) }

// ReadUpTo is ReadAll for a file. Its errors name the file.
func ReadUpTo(path string, limit int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := ReadAll(file, limit)
	if IsInvalid(err) {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return text, err
}

// IsInvalid reports whether err is about the contents of a file, as opposed to a failure to read it.
func IsInvalid(err error) bool { return errors.Is(err, ErrEncoding) || errors.Is(err, ErrTooLong) }

// ReadAll returns a text of at most limit bytes, and stops reading a longer one. No error quotes the text.
// With ErrEncoding, it still returns the whole text, including its invalid bytes.
func ReadAll(r io.Reader, limit int) ([]byte, error) {
	text, err := readBounded(decode(r), limit)
	if err != nil {
		return nil, err
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if err := checkLine(line, number); err != nil {
			return text, err
		}
	}
	return text, nil
}

// readBounded joins the parts only at the end, so refusing a text allocates only limit bytes. io.ReadAll allocates over twice that.
func readBounded(r io.Reader, limit int) ([]byte, error) {
	var parts [][]byte
	buffer := make([]byte, 4096)
	for size := 0; ; {
		n, err := r.Read(buffer)
		parts = append(parts, bytes.Clone(buffer[:n]))
		switch size += n; {
		case size > limit:
			return nil, fmt.Errorf("it %w of %d bytes", ErrTooLong, limit)
		case errors.Is(err, io.EOF):
			return bytes.Join(parts, nil), nil
		case err != nil:
			return nil, err
		}
	}
}

// Lines yields each line without its ending, and stops after the first error. A line has at most limit bytes, and is
// valid only until the next iteration.
func Lines(r io.Reader, limit int) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		// A bufio.Scanner would search a long line again after each of the decoder's short reads.
		in := bufio.NewReader(decode(bufio.NewReaderSize(r, 64<<10)))
		var buffer bytes.Buffer
		for number := 1; ; number++ {
			line, err := readLine(in, &buffer, limit)
			switch {
			case errors.Is(err, io.EOF):
				return
			case errors.Is(err, ErrTooLong):
				err = fmt.Errorf("line %d %w of %d bytes", number, err, limit)
			case err == nil:
				err = checkLine(line, number)
			}
			if !yield(line, err) || err != nil {
				return
			}
		}
	}
}

// readLine returns io.EOF only if no line is left.
func readLine(in *bufio.Reader, buffer *bytes.Buffer, limit int) ([]byte, error) {
	buffer.Reset()
	for {
		part, err := in.ReadSlice('\n')
		if buffer.Len()+len(part) > limit {
			return nil, ErrTooLong
		}
		buffer.Write(part)
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		if isUnterminated := errors.Is(err, io.EOF) && buffer.Len() > 0; err != nil && !isUnterminated {
			return nil, err
		}
		return bytes.TrimSuffix(bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), []byte("\r")), nil
	}
}
