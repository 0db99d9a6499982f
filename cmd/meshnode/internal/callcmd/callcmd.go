// Package callcmd implements the commands that call methods through a running node: call, for a
// single JSON request, and route, for a file of keys.
package callcmd

import (
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
)

// Commands returns call and route.
func Commands(a *cli.App) []*cobra.Command {
	return []*cobra.Command{newCall(a), newRoute(a)}
}
