// Package version reports the version of meshnode in this binary.
package version

import "runtime/debug"

const module = "github.com/meshnode/meshnode"

// String returns the module's version, such as "v0.1.0". The go command derives it from the Git tag
// or commit. It is "(devel)" if the build recorded none.
func String() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range append(info.Deps, &info.Main) {
			if m.Path == module && m.Version != "" {
				return m.Version
			}
		}
	}
	return "(devel)"
}
