package archive

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/storage/backup"
	"github.com/meshnode/meshnode/store"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newYear(year int) time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }

// fill creates a backup for each year, in this order of store time.
func fill(t *testing.T, dir Folder, storeID uint64, years ...int) (names []string) {
	for i, year := range years {
		names = append(names, NewName(storeID, newYear(year), time.Unix(int64(i), 0), false))
		must(t, os.WriteFile(dir.Path(names[i]), nil, 0o600))
	}
	return names
}

func TestPruneIgnoresWallClocksAndOtherFiles(t *testing.T) {
	dir := directory(t.TempDir())
	fill(t, dir, 1, 2001, 2002, 2003)
	ours := fill(t, dir, 2, 2099, 2020, 1980, 2021)
	partial := ours[1] + ".123.partial"
	for _, name := range []string{partial, ours[0] + ".copy", "manual.backup"} {
		must(t, os.WriteFile(dir.Path(name), nil, 0o600))
	}
	deleted, err := Prune(t.Context(), dir, ours[2], 2, func(context.Context, []Entry) error { return nil })
	if want := []string{partial, ours[0]}; err != nil || !slices.Equal(deleted, want) {
		t.Errorf("deleted %q, %v; want %q", deleted, err, want)
	}
}

func TestOnlyTheOperatorChoosesBetweenStores(t *testing.T) {
	dir := directory(t.TempDir())
	first := fill(t, dir, 1, 2001, 2002)
	fill(t, dir, 2, 2010)
	const id = "0000000000000001"
	for filter, want := range map[Filter]string{
		{}:                                 "several stores",
		{Before: newYear(2005)}:            "several stores",
		{Store: id}:                        first[1],
		{Store: id, Before: newYear(2001)}: first[0],
		{Store: id, Before: newYear(2000)}: "--before is 2000-01-01T00:00:00Z, but the oldest is from 2001-01-01T00:00:00Z",
	} {
		got, err := filter.newest(t.Context(), dir)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%+v: got %q, want %q", filter, got, want)
		}
	}
}

func newKey(t *testing.T) (file string, public []age.Recipient) {
	key, err := age.GenerateHybridIdentity()
	must(t, err)
	file = filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(file, []byte(key.String()), 0o600))
	return file, []age.Recipient{key.Recipient()}
}

func TestEncryptedBackupNeedsItsKeyAndEveryByte(t *testing.T) {
	key, public := newKey(t)
	otherKey, _ := newKey(t)
	var file bytes.Buffer
	must(t, Encrypt(t.Context(), &file, public, func(ctx context.Context, w io.Writer) error {
		return backup.Write(ctx, store.NewMemory(), w)
	}))
	verify := func(key string, data []byte) error {
		b, err := (&Source{Identity: key}).Open(t.Context(), "-", bytes.NewReader(data))
		must(t, err)
		defer b.Close()
		r, err := b.NewReader()
		if err == nil {
			_, err = backup.Verify(r)
		}
		return err
	}
	data := file.Bytes()
	for key, want := range map[string]error{key: nil, "": errNeedsKey, otherKey: errWrongKey} {
		if err := verify(key, data); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	for i := len(ageMagic); i < len(data); i += testkit.Size(7, 1) {
		if err := verify(key, data[:i]); !errors.Is(err, backup.ErrDamaged) {
			t.Errorf("cut at %d: %v", i, err)
		}
		altered := bytes.Clone(data)
		altered[i] ^= 1
		if err := verify(key, altered); !errors.Is(err, backup.ErrDamaged) && !errors.Is(err, errWrongKey) {
			t.Errorf("altered at %d: %v", i, err)
		}
	}
}

// corruptingFolder appends a byte to each upload.
type corruptingFolder struct{ Folder }

func (f corruptingFolder) Put(ctx context.Context, name string, r io.Reader) error {
	return f.Folder.Put(ctx, name, io.MultiReader(r, strings.NewReader("x")))
}

func TestOnlyAVerifiedFileReplacesAnother(t *testing.T) {
	dir := directory(t.TempDir())
	replace := func(folder Folder, text string) error {
		_, err := Replace(t.Context(), folder, "file", nil, func(_ context.Context, w io.Writer) error {
			_, err := io.WriteString(w, text)
			return err
		})
		return err
	}
	must(t, replace(dir, "old"))
	must(t, replace(dir, "good"))
	if err := replace(corruptingFolder{dir}, "bad"); !errors.Is(err, ErrUnverified) {
		t.Errorf("got %v, want ErrUnverified", err)
	}
	files, _ := os.ReadDir(dir.Path(""))
	if got, _ := os.ReadFile(dir.Path("file")); string(got) != "good" || len(files) != 1 {
		t.Errorf("the file holds %q, and the directory %v", got, files)
	}
}

func TestBeforeAcceptsTheTimesThatCommandsPrint(t *testing.T) {
	want := time.Unix(1_800_000_000, 0)
	for _, text := range []string{want.Format(time.DateTime), want.UTC().Format(time.DateTime + " MST")} {
		if got, err := parseTime(text); err != nil || !got.Equal(want) {
			t.Errorf("%s: got %v, %v", text, got, err)
		}
	}
}
