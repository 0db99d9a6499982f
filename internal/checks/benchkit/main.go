// Package benchkit has what the programs bench and entity/bench share: the flags of a comparison, statistics and tables.
package benchkit

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"

	"github.com/spf13/cobra"
)

// Main calls run with the program's arguments and a context that an interrupt cancels. It exits with status 1 if run fails.
func Main(run func(ctx context.Context, args []string, stdout, stderr io.Writer) error) {
	cobra.EnableCommandSorting = false
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// RootCommand returns a program's command, without subcommands.
func RootCommand(description string, args []string, stdout, stderr io.Writer) *cobra.Command {
	root := &cobra.Command{
		Use:               "bench",
		Long:              description,
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	return root
}
