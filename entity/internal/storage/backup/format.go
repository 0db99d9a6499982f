// Package backup writes the records of a store.Store to a file, and restores them into any other.
//
// A backup is the line "meshnode backup 2" and then a Zstandard stream. The stream holds the items
// in the order of Store.Export, each after its length as a uvarint; then a length of 0; and then
// the SHA-256 of all the stream's bytes before it. fields defines the encoding of an item.
// The first item names the store and its time, and one may hold its storeclient.Clock. Neither is restored.
package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

const (
	magic   = "meshnode backup "
	version = "2\n"
	// maxItem limits an encoded item. A message's request and reply come from two transactions.
	maxItem = 2*store.MaxTxnSize + 64<<10
	window  = 4 << 20 // the Zstandard window size, in bytes
)

// ErrDamaged is wrapped by the errors for a backup that is truncated or has changed.
var ErrDamaged = errors.New("the backup is damaged or incomplete")

var errNoBackup = errors.New("not a meshnode backup")

type Summary struct {
	Entities   int           `json:"entities"`
	Rows       int           `json:"rows"`
	Results    int           `json:"results"`
	Messages   int           `json:"messages"`
	MaxVersion store.Version `json:"max_version"`
	Checksum   string        `json:"checksum"`        // in hex; it identifies the backup
	Store      string        `json:"store,omitempty"` // the id of its store, 16 hex digits
	Offset     time.Duration `json:"offset_ns"`       // its store time plus Offset is wall time
	Shift      time.Duration `json:"shift_ns"`        // its store time minus Shift is data time
	// Taken is the latest store time that had certainly passed, in Unix microseconds.
	Taken int64 `json:"taken_us"`
	// Line is the store id in the names of its store's scheduled backups, if that is not Store; see Ancestry.
	Line           string `json:"line,omitempty"`
	ClusterVersion int    `json:"cluster_version"`
	// DataBytes is the size of its records, and Footprint about the space that they need in a B-tree.
	DataBytes int64 `json:"data_bytes"`
	Footprint int64 `json:"footprint_bytes"`
}

// isData reports whether an item holds data of the app.
func isData(item *store.Item) bool {
	_, isSystem := sysrecord.Of(item.Entity)
	return !isSystem
}

// Peek describes the start of a backup: its Store and Taken, and whether it has any entity or message.
func Peek(r io.Reader) (start Summary, hasData bool, err error) {
	errStop := errors.New("stop")
	summary, err := Read(r, func(item store.Item) error {
		if item.Result != nil {
			return nil
		}
		return errStop
	})
	if hasData = err == errStop; hasData {
		err = nil
	}
	return summary, hasData, err
}

// HasData reports whether s holds any data of the app.
func HasData(ctx context.Context, s store.Store) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	errFound := errors.New("found")
	err := s.Export(ctx, store.ExportQuery{}, func(item store.Item) error {
		if isData(&item) {
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return true, nil
	}
	return false, err
}

// Exporter is the part of store.Store that a backup reads.
type Exporter interface {
	Info(context.Context) (store.Info, error)
	Export(context.Context, store.ExportQuery, func(store.Item) error) error
}

// Write writes a backup of s to w. If w blocks for stallTimeout, Write releases the store's snapshot at once, and
// fails with ErrStalled when w returns.
func Write(ctx context.Context, s Exporter, w io.Writer) error {
	timed := &timedWriter{w: w}
	defer timed.writing.Wait()
	return writeItems(ctx, s, timed)
}

func writeItems(ctx context.Context, s Exporter, w io.Writer) error {
	info, err := s.Info(ctx)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, magic+version); err != nil {
		return err
	}
	compressed, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(window), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return err
	}
	sum := sha256.New()
	out := io.MultiWriter(compressed, sum)
	var length, data []byte
	write := func(item store.Item) error {
		if record, isSystem := sysrecord.Of(item.Entity); isSystem && record.Backup != sysrecord.Include {
			if record.Backup == sysrecord.Refuse && item.Record != nil {
				return errIncomplete()
			}
			return nil
		}
		data = appendItem(data[:0], &item)
		length = binary.AppendUvarint(length[:0], uint64(len(data)))
		if _, err := out.Write(length); err != nil {
			return err
		}
		_, err := out.Write(data)
		return err
	}
	taken := max(info.Now.UnixMicro(), 1) // A salvaged store may have no time, and release 0.6 refuses 0.
	origin := &store.Record{Version: store.Version(taken), State: fmt.Appendf(nil, "%016x", info.ID)}
	origin.Schema = uint32(info.ClusterVersion)
	if err := write(store.Item{Entity: sysrecord.Origin.ID, Record: origin}); err != nil {
		return err
	}
	if err := s.Export(ctx, store.ExportQuery{}, write); err != nil {
		return err
	}
	if after, err := s.Info(ctx); err != nil || after.ClusterVersion != info.ClusterVersion {
		return cmp.Or(err, errors.New("an upgrade was finalized during the backup; repeat it"))
	}
	end := []byte{0} // a length of 0
	sum.Write(end)
	if _, err := compressed.Write(sum.Sum(end)); err != nil {
		return err
	}
	return compressed.Close()
}

// Read calls yield with each item of data in the backup in r, and verifies the backup when it reaches the
// end. It returns the errors of r and yield unchanged.
func Read(r io.Reader, yield func(store.Item) error) (Summary, error) {
	return read(r, func(item store.Item, _ *Summary) error {
		if !isData(&item) {
			return nil
		}
		return yield(item)
	})
}

// read is Read, which also passes the system records, and the summary of the items so far.
func read(r io.Reader, yield func(store.Item, *Summary) error) (Summary, error) {
	src := &source{r: r}
	format, err := readHeader(src)
	if err != nil {
		return Summary{}, cmp.Or(src.err, err)
	}
	stream, err := zstd.NewReader(src, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(window))
	if err != nil {
		return Summary{}, err
	}
	defer stream.Close()
	d := decoder{in: bufio.NewReader(stream), sum: sha256.New(), format: format, summary: summaryWithoutOrigin()}
	for {
		item, more, err := d.next()
		if err != nil {
			return Summary{}, cmp.Or(src.err, fmt.Errorf("%w: %w", ErrDamaged, err))
		}
		if err := clusterversion.Check(d.summary.ClusterVersion, clusterversion.Newest); err != nil {
			return Summary{}, fmt.Errorf("cannot read the backup: %w", err)
		}
		if !more {
			return d.summary, nil
		}
		if err := yield(item, &d.summary); err != nil {
			return d.summary, err
		}
	}
}

func readHeader(r io.Reader) (format string, err error) {
	header := make([]byte, len(magic+version))
	n, _ := io.ReadFull(r, header)
	format, ok := strings.CutPrefix(string(header[:n]), magic)
	switch {
	case !ok || n < len(header):
		return "", errNoBackup
	case format != version && format != firstVersion:
		return "", fmt.Errorf("the backup has the format %q, which needs a newer meshnode", strings.TrimSpace(format))
	}
	return format, nil
}

// source records its reader's error, so that an I/O error is not reported as ErrDamaged.
type source struct {
	r   io.Reader
	err error
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = err
	}
	return n, err
}

// decoder reads the decompressed stream. Invariant: sum and summary cover the items read so far.
type decoder struct {
	in      *bufio.Reader
	sum     hash.Hash
	summary Summary
	format  string
}

// next returns the next item. After the last one it verifies the checksum, and returns false.
func (d *decoder) next() (item store.Item, more bool, err error) {
	length, err := binary.ReadUvarint(d.in)
	if err != nil {
		return item, false, err
	}
	if length > maxItem {
		return item, false, fmt.Errorf("a record of %d bytes", length)
	}
	d.sum.Write(binary.AppendUvarint(nil, length))
	if length == 0 {
		want := d.sum.Sum(nil)
		d.summary.Checksum = fmt.Sprintf("%x", want)
		got, err := io.ReadAll(io.LimitReader(d.in, sha256.Size+1))
		if err == nil && !bytes.Equal(got, want) {
			err = errors.New("checksum mismatch")
		}
		return item, false, err
	}
	data := make([]byte, length)
	if _, err := io.ReadFull(d.in, data); err != nil {
		return item, false, err
	}
	d.sum.Write(data)
	if d.format == firstVersion {
		data = fromFirstVersion(data)
	}
	if item, err = parseItem(data); err == nil {
		d.count(item, len(data))
	}
	return item, true, err
}

// count adds an item to the summary.
func (d *decoder) count(item store.Item, size int) {
	if isData(&item) {
		d.summary.DataBytes += int64(size)
		d.summary.Footprint += footprint(&item, size)
	}
	if item.Record != nil {
		d.summary.Taken = max(d.summary.Taken, int64(item.Record.Version))
	} else if item.Message != nil {
		d.summary.Taken = max(d.summary.Taken, item.Message.Created.UnixMicro())
	}
	switch {
	case item.Record != nil && item.Entity == sysrecord.Origin.ID:
		d.summary.ClusterVersion = max(int(item.Record.Schema), clusterversion.Oldest)
		d.summary.Store = string(item.Record.State[:min(len(item.Record.State), 16)])
	case item.Record != nil && item.Entity == sysrecord.Clock.ID:
		clock := storeclient.ParseClock(item.Record)
		d.summary.Offset = clock.Offset
		d.summary.Shift = clock.Shift
	case item.Record != nil && item.Entity == sysrecord.Ancestry.ID:
		d.summary.Line = ParseAncestry(item.Record).Line
	case !isData(&item):
	case item.Record != nil:
		d.summary.Entities++
		d.summary.MaxVersion = max(d.summary.MaxVersion, item.Record.Version)
	case item.Row != nil:
		d.summary.Rows++
	case item.Result != nil:
		d.summary.Results++
	default:
		d.summary.Messages++
	}
}
