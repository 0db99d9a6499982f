package cli

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/node"
)

// VersionInfo describes this build. It is the JSON output of the version command.
type VersionInfo struct {
	Version  string `json:"version"`            // module version; "(devel)" in a working copy
	Revision string `json:"revision,omitempty"` // VCS revision, if the build recorded it
	Go       string `json:"go"`
	Platform string `json:"platform"`
	Protocol int    `json:"protocol"`
}

func newVersion(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Long: `Prints the versions of meshnode, of the Go toolchain that built it, and of its
protocol. All nodes of a cluster must use the same protocol version.`,
		Example: `  meshnode version
  meshnode version -o json | jq -r .version`,
		Args: NoArgs,
		RunE: Action(func(context.Context, *cobra.Command, []string) error {
			v := Version()
			return a.Print(v, fmt.Sprintf("meshnode %s (%s, %s), protocol %d", v.Version, v.Go, v.Platform, v.Protocol))
		}),
	}
	a.OutputFlag(cmd)
	return cmd
}

// Version returns the version of this build.
func Version() VersionInfo {
	v := VersionInfo{
		Version: "(devel)", Go: runtime.Version(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH, Protocol: node.Protocol,
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if info.Main.Version != "" {
		v.Version = info.Main.Version
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			v.Revision = s.Value
		}
	}
	return v
}
