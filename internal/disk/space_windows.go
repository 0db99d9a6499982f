package disk

import (
	"os"

	"golang.org/x/sys/windows"
)

func (system) Space(dir string) (free, total int64, err error) {
	path, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, 0, err
	}
	var available, size uint64
	err = windows.GetDiskFreeSpaceEx(path, &available, &size, nil)
	return int64(available), int64(size), err
}

// allocate relies on NTFS, whose files are not sparse by default.
func allocate(*os.File, int64) error { return nil }
