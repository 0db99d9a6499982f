package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/meshnode/meshnode/entity/store"
)

// fixed is a store that exports the given items.
type fixed struct {
	store.Store
	items []store.Item
}

func (s fixed) Export(_ context.Context, _ store.ExportQuery, yield func(store.Item) error) error {
	for _, item := range s.items {
		if err := yield(item); err != nil {
			return err
		}
	}
	return nil
}

func sample() []store.Item {
	items := sampleWithoutRows()
	r := items[0].Record
	r.Meta, r.Indexes = []byte("meta"), []store.IndexEntry{{Index: "a"}, {Index: "b", Value: "\x00\xff"}}
	return slices.Insert(items, 1, store.Item{Entity: r.Entity, Row: &store.Row{Key: "\x00\xff", Value: []byte("row")}})
}

func sampleWithoutRows() []store.Item {
	id := store.EntityID{Kind: "cart", Key: "a\x00\xff"}
	at := func(second int) time.Time { return time.Date(2030, 1, 1, 0, 0, second, 1000, time.UTC) }
	return []store.Item{
		{Entity: id, Record: &store.Record{Entity: id, Version: 1 << 50, Schema: 7, State: []byte("state")}},
		{Entity: id, Result: &store.Result{Call: "call", Value: []byte("value"), Expires: at(1)}},
		{Entity: id, Message: &store.Message{ID: "timer", Target: id, Method: "cart.Clear", Timer: "name", Status: store.Pending}},
		{Entity: id, Expires: at(2), Message: &store.Message{
			ID: "id", Target: id, Method: "cart.Add", Body: []byte("body"), Header: []byte("header"), Ordered: true, Due: at(3),
			Seq: 4, Created: at(5), Status: store.Done, Blocked: true, NextAttempt: at(6), Attempts: 7,
			Progress: store.Progress{Claimed: true, Crashes: 8, Code: 9, Error: "error", Reply: []byte("reply")},
		}},
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func backupOf(t testing.TB, s store.Store) ([]byte, Summary) {
	t.Helper()
	var file bytes.Buffer
	must(t, Write(t.Context(), s, &file))
	summary, err := Verify(bytes.NewReader(file.Bytes()))
	must(t, err)
	return file.Bytes(), summary
}

// The files in testdata must stay readable in all later releases.
func TestReadsAllFormats(t *testing.T) {
	for _, release := range []string{"0.1", "0.2", "0.3", "current"} {
		items, rows := sample(), 1
		file, _ := backupOf(t, fixed{items: items})
		if release != "current" {
			var err error
			file, err = os.ReadFile("testdata/" + release + ".backup")
			must(t, err)
		}
		if release == "0.1" {
			items, rows = sampleWithoutRows(), 0
		}
		var got []store.Item
		summary, err := Read(bytes.NewReader(file), func(item store.Item) error {
			got = append(got, item)
			return nil
		})
		must(t, err)
		if !reflect.DeepEqual(got, items) {
			t.Errorf("got %+v", got)
		}
		lastWrite := items[len(items)-1].Message.Created.UnixMicro()
		if want := (Summary{1, rows, 1, 2, 1 << 50, summary.Checksum, summary.Store, 0, 0, lastWrite, "", 1, summary.DataBytes, summary.Footprint}); summary != want || len(summary.Checksum) != 64 || len(summary.Store) != 16 {
			t.Errorf("got %+v", summary)
		}
	}
}

func TestDetectsDamage(t *testing.T) {
	file, want := backupOf(t, fixed{items: sample()})
	for i := range file {
		if _, err := Verify(bytes.NewReader(file[:i])); err == nil {
			t.Errorf("accepted the first %d of %d bytes", i, len(file))
		}
		flipped := bytes.Clone(file)
		flipped[i] ^= 1 << (i % 8)
		if got, err := Verify(bytes.NewReader(flipped)); err == nil && got != want {
			t.Errorf("accepted a flipped bit in byte %d", i)
		}
	}
	// These keep the checksum of the compression valid.
	decoder, err := zstd.NewReader(bytes.NewReader(file[len(magic+version):]), zstd.WithDecoderConcurrency(1))
	must(t, err)
	defer decoder.Close()
	stream, err := io.ReadAll(decoder)
	must(t, err)
	for name, damaged := range map[string][]byte{
		"edited":        compress(t, bytes.Replace(stream, []byte("state"), []byte("State"), 1)),
		"no trailer":    compress(t, stream[:len(stream)-33]),
		"no first item": compress(t, stream[1+stream[0]:]),
		"huge item":     compress(t, []byte("\xff\xff\xff\xff\x7f")),
		"extra bytes":   append(bytes.Clone(file), "extra"...),
	} {
		if _, err := Verify(bytes.NewReader(damaged)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func compress(t testing.TB, stream []byte) []byte {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	must(t, err)
	return encoder.EncodeAll(stream, []byte(magic+version))
}

func TestOtherErrorsAreNotDamage(t *testing.T) {
	file, _ := backupOf(t, fixed{items: sample()})
	for want, r := range map[string]io.Reader{
		"not a meshnode backup":  strings.NewReader("some other file of some length"),
		"needs a newer meshnode": strings.NewReader(magic + "3\n"),
		"cannot read":            io.MultiReader(bytes.NewReader(file[:50]), iotest.ErrReader(errors.New("cannot read"))),
	} {
		if _, err := Verify(r); err == nil || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v; want %q", err, want)
		}
	}
}

func FuzzParseItem(f *testing.F) {
	for _, item := range sample() {
		f.Add(appendItem(nil, &item))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if len(data) == 0 {
			return
		}
		if item, err := parseItem(data); err == nil {
			if again, err := parseItem(appendItem(nil, &item)); err != nil || !reflect.DeepEqual(again, item) {
				t.Errorf("%+v became %+v, %v", item, again, err)
			}
		}
	})
}

func (fixed) Info(context.Context) (store.Info, error) { return store.Info{ID: 1}, nil }

func TestBackupOfAStoreWithoutTimeHasOne(t *testing.T) {
	if _, summary := backupOf(t, fixed{}); summary.Taken == 0 {
		t.Error("release 0.6 would take it for a backup of 0.2, and refuse it")
	}
}
