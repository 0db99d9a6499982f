package main

import (
	"context"
	"io"
	"os"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const description = `Compares the mesh with other systems on this machine, over loopback. Run it from the repository
as "go -C bench run . COMMAND". All comparisons but "calls" need a Unix system.
For entities, stores and workflows, run "go -C entity/bench run . --help".`

func main() { benchkit.Main(run) }

// run is main without signal handling and the exit status.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if name := os.Getenv(serveEnv); name != "" {
		return serveChild(ctx, name, os.Stdin, stdout)
	}
	root := benchkit.RootCommand(description, args, stdout, stderr)
	root.AddCommand(callsCommand())
	root.AddCommand(unixCommands()...)
	return root.ExecuteContext(ctx)
}
