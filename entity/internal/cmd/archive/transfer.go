package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"filippo.io/age"

	"github.com/meshnode/meshnode/internal/base/pause"
)

// idleTimeout is how long a transfer may make no progress.
const idleTimeout = time.Minute

var (
	// ErrUnverified means that a file is stored, but could not be read back as it was written.
	ErrUnverified = errors.New("the upload cannot be verified")

	errStalled = errors.New("the transfer has stalled for a minute; check the network and the destination")
	// errAborted replaces the error of an upload's source. The S3 library would take io.ErrUnexpectedEOF for its end.
	errAborted = errors.New("the upload was aborted")
)

// watchdog is a writer that discards its input. Invariant: timer fires idleTimeout after the latest write.
type watchdog struct{ timer *time.Timer }

func (w watchdog) Write(p []byte) (int, error) {
	w.timer.Reset(idleTimeout)
	return len(p), nil
}

// unlessStalled runs transfer, and cancels it once it has not written to progress for idleTimeout.
func unlessStalled(ctx context.Context, transfer func(ctx context.Context, progress io.Writer) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(idleTimeout, func() { cancel(errStalled) })
	defer timer.Stop()
	err := transfer(ctx, watchdog{timer})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// WriteFunc writes a whole backup to w, or fails.
type WriteFunc func(ctx context.Context, w io.Writer) error

// Save stores the output of write, encrypted if there are recipients. It then reads the file back, and returns its size.
func Save(ctx context.Context, folder Folder, name string, recipients []age.Recipient, write WriteFunc) (size int64, err error) {
	sent := sha256.New()
	err = unlessStalled(ctx, func(ctx context.Context, progress io.Writer) error {
		return upload(ctx, folder, name, func(ctx context.Context, w io.Writer) error {
			return Encrypt(ctx, io.MultiWriter(w, sent, progress), recipients, write)
		})
	})
	if err != nil {
		return 0, err
	}
	stored := sha256.New()
	if size, err = download(ctx, folder, name, stored); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrUnverified, err)
	}
	if !bytes.Equal(sent.Sum(nil), stored.Sum(nil)) {
		return 0, fmt.Errorf("%w: %s differs from what was sent", ErrUnverified, folder.Path(name))
	}
	return size, nil
}

// Replace is Save for a name that may exist. It verifies the new file under a temporary name first.
func Replace(ctx context.Context, folder Folder, name string, recipients []age.Recipient, write WriteFunc) (size int64, err error) {
	temporary := fmt.Sprintf("%s.%d.partial", name, rand.Uint32()) //nolint:forbidigo // no simulation runs it
	size, err = Save(ctx, folder, temporary, recipients, write)
	if errors.Is(err, ErrUnverified) {
		_ = Delete(context.WithoutCancel(ctx), folder, temporary) // nothing reads a leftover
		return 0, fmt.Errorf("%w; %s is unchanged", err, folder.Path(name))
	}
	if err != nil {
		return 0, err
	}
	const minCopyRate = 1 << 20 // bytes per second; S3 copies the file, and reports no progress
	ctx, cancel := context.WithTimeoutCause(ctx, idleTimeout+time.Duration(size/minCopyRate)*time.Second, errStalled)
	defer cancel()
	if err := folder.Rename(ctx, temporary, name); err != nil {
		err = cmp.Or(context.Cause(ctx), err)
		return 0, fmt.Errorf("the backup %s is verified, but cannot be renamed: %w", folder.Path(temporary), err)
	}
	return size, nil
}

// upload returns the error of the side that has failed first.
func upload(ctx context.Context, folder Folder, name string, write WriteFunc) error {
	writing, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		if err := write(writing, w); err != nil {
			fail(err)
			w.CloseWithError(errAborted)
		}
		_ = w.Close() // never fails, and keeps an earlier error
	}()
	if err := folder.Put(ctx, name, r); err != nil {
		fail(err)
	}
	r.CloseWithError(errAborted)
	<-written
	return context.Cause(writing)
}

// download continues a transfer that was cut, unless maxFutileCuts in a row have brought no data. If the file has changed
// meanwhile, its checksum fails.
func download(ctx context.Context, folder Folder, name string, w io.Writer) (size int64, err error) {
	const maxFutileCuts = 3
	for futile := 0; ; {
		var n int64
		var body cutReader
		err = unlessStalled(ctx, func(ctx context.Context, progress io.Writer) error {
			r, err := folder.Get(ctx, name, size)
			if err != nil {
				return err
			}
			defer r.Close()
			body.r = r
			n, err = io.Copy(io.MultiWriter(w, progress), &body)
			return err
		})
		size += n
		if futile++; n > 0 {
			futile = 0
		}
		if !body.cut {
			return size, err
		}
		if futile == maxFutileCuts || !pause.Sleep(ctx, time.Duration(futile)*time.Second) {
			return size, fmt.Errorf("the download of %s is incomplete: %w", folder.Path(name), err)
		}
	}
}

// cutReader tells the errors of a download's source from those of its destination.
type cutReader struct {
	r   io.Reader
	cut bool
}

func (c *cutReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.cut = err != nil && err != io.EOF
	return n, err
}

// Delete deletes a file, within a time limit.
func Delete(ctx context.Context, folder Folder, name string) error {
	return unlessStalled(ctx, func(ctx context.Context, _ io.Writer) error { return folder.Delete(ctx, name) })
}
