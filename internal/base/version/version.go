// Package version reports the version of meshnode in this binary.
package version

import "runtime/debug"

const module = "github.com/meshnode/meshnode"

// Unknown is the version of a build from a working copy.
const Unknown = "(devel)"

// stamped is set by the linker in the builds of tools/release.
var stamped string

// String returns the module's version, such as "v0.2.0". Outside a release build, the go command
// derives it from the Git tag or commit. It is Unknown if the build recorded none, or has replaced the module.
func String() string {
	if stamped != "" {
		return stamped
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range append(info.Deps, &info.Main) {
			if m.Path == module && m.Version != "" && m.Replace == nil {
				return m.Version
			}
		}
	}
	return Unknown
}
