//go:build !linux && !darwin && !windows

package disk

import (
	"errors"
	"os"
)

func (system) Space(string) (free, total int64, err error) { return 0, 0, errors.ErrUnsupported }

func allocate(*os.File, int64) error { return errors.ErrUnsupported }
