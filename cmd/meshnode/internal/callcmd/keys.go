package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
)

// maxKey is the maximum length of a line with a key, in bytes.
const maxKey = 1 << 20

// keyReader reads a file of keys line by line. It holds only one line in memory.
type keyReader struct {
	in    io.ReadCloser
	size  int64        // total bytes; 0: unknown
	read  atomic.Int64 // bytes read so far
	empty int          // number of empty lines; valid once each has returned
}

// openKeys opens a file of keys. - means standard input.
func (a *app) openKeys(path string) (*keyReader, error) {
	if path == "-" {
		return &keyReader{in: io.NopCloser(a.stdin)}, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	r := &keyReader{in: f}
	if info.Mode().IsRegular() {
		r.size = info.Size()
	}
	return r, nil
}

// Read implements io.Reader and counts the bytes.
func (r *keyReader) Read(b []byte) (int, error) {
	n, err := r.in.Read(b)
	r.read.Add(int64(n))
	return n, err
}

// each calls take with every line that is not empty, without its line end. It closes the file when
// it returns. It ends early when ctx does or when take fails.
func (r *keyReader) each(ctx context.Context, take func(key string) error) (err error) {
	defer func() { err = errors.Join(err, r.in.Close()) }()
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 64<<10), maxKey)
	n := 0
	for ; lines.Scan(); n++ {
		if len(lines.Bytes()) == 0 {
			r.empty++
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := take(lines.Text()); err != nil {
			return err
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("line %d is longer than a key can be (%d bytes)", n+1, maxKey)
	}
	return lines.Err()
}

// fraction returns how much of the file has been read, from 0 to 1. ok is false if its size is
// unknown.
func (r *keyReader) fraction() (done float64, ok bool) {
	if r.size == 0 {
		return 0, false
	}
	return min(float64(r.read.Load())/float64(r.size), 1), true
}
