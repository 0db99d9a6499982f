//go:build !unix

package connlimit

import "math"

// MaxFiles returns the process's limit on open files. This platform has none.
func MaxFiles() int { return math.MaxInt32 }
