package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"

	"github.com/spf13/cobra"
)

func main() {
	cobra.EnableCommandSorting = false
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// run is main without signal handling and the exit status.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	if name := os.Getenv(serveEnv); name != "" {
		return serveChild(ctx, name, os.Stdin, stdout)
	}
	root := rootCommand()
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	return root.ExecuteContext(ctx)
}

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use: "bench",
		Long: `Compares meshnode with other systems on this machine, over loopback. Run it from the repository
as "go -C bench run . COMMAND". The comparisons that start stores or apps need a Unix system.`,
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.AddCommand(callsCommand())
	root.AddCommand(unixCommands()...)
	return root
}
