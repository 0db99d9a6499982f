// Package version reports the version of meshnode in this binary.
package version

import "runtime/debug"

const module = "github.com/meshnode/meshnode"

// stamped is set by the linker in the builds of tools/release.
var stamped string

// String returns the module's version, such as "v0.2.0". Outside a release build, the go command
// derives it from the Git tag or commit. It is "(devel)" if the build recorded none.
func String() string {
	if stamped != "" {
		return stamped
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range append(info.Deps, &info.Main) {
			if m.Path == module && m.Version != "" {
				return m.Version
			}
		}
	}
	return "(devel)"
}
