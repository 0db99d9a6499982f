package archive

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"time"
)

const (
	timeLayout = "20060102T150405Z"
	maxEntries = 200_000
)

var namePattern = regexp.MustCompile(`^(\d{8}T\d{6}Z)-([0-9a-f]{16})-(\d{1,18})-([0-9a-f]{8})\.backup(\.age)?(\.\d+\.partial)?$`)

// Entry is a scheduled backup. Invariant: all but Bytes derives from Name, so listing needs no private key.
type Entry struct {
	Name      string    `json:"name"`
	Store     string    `json:"store"`
	Time      time.Time `json:"time"` // the wall time at which it began
	Encrypted bool      `json:"encrypted"`
	Bytes     int64     `json:"bytes"`
	Tag       uint32    `json:"-"` // the random part of Name

	StoreTime int64 `json:"-"` // in Unix microseconds; orders the backups of one store, whatever the wall clocks say
	Partial   bool  `json:"-"` // its writer is still running, or was killed
}

// NewName returns a unique name for a scheduled backup.
func NewName(storeID string, wall, storeTime time.Time, encrypted bool) string {
	name := fmt.Sprintf("%s-%s-%d-%08x.backup", wall.UTC().Format(timeLayout), storeID, storeTime.UnixMicro(), rand.Uint32()) //nolint:forbidigo // no simulation runs it
	if encrypted {
		name += ".age"
	}
	return name
}

// ParseName returns the entry of a name from NewName, without its Bytes.
func ParseName(name string) (Entry, bool) {
	parts := namePattern.FindStringSubmatch(name)
	if parts == nil {
		return Entry{}, false
	}
	wall, err := time.Parse(timeLayout, parts[1])
	storeTime, _ := strconv.ParseInt(parts[3], 10, 64) // 18 digits fit
	tag, _ := strconv.ParseUint(parts[4], 16, 32)
	return Entry{
		Name:      name,
		Store:     parts[2],
		Time:      wall,
		Tag:       uint32(tag),
		Encrypted: parts[5] != "",
		StoreTime: storeTime,
		Partial:   parts[6] != "",
	}, err == nil
}

// List returns the scheduled backups in a folder: by store, and then oldest first.
func List(ctx context.Context, folder Folder) ([]Entry, error) {
	entries, err := ListWithPartial(ctx, folder)
	return slices.DeleteFunc(entries, func(e Entry) bool { return e.Partial }), err
}

// ListWithPartial is List with the incomplete files.
func ListWithPartial(ctx context.Context, folder Folder) ([]Entry, error) {
	entries := []Entry{}
	err := unlessStalled(ctx, func(ctx context.Context, _ io.Writer) error {
		return folder.List(ctx, func(name string, size int64) error {
			if len(entries) == maxEntries {
				return fmt.Errorf("%s has over %d backups; delete some", folder.Path(""), maxEntries)
			}
			if e, ok := ParseName(name); ok {
				e.Bytes = size
				entries = append(entries, e)
			}
			return nil
		})
	})
	slices.SortFunc(entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Store, b.Store), cmp.Compare(a.StoreTime, b.StoreTime))
	})
	return entries, err
}
