package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

const completionLong = `Prints a script that enables shell completion for meshnode's commands and flags.

  bash         source <(meshnode completion bash)     (needs bash-completion)
  zsh          source <(meshnode completion zsh)      (after compinit)
  fish         meshnode completion fish | source
  powershell   meshnode completion powershell | Out-String | Invoke-Expression

Add the line to your shell's startup file to make it permanent.`

func newCompletion(a *App) *cobra.Command {
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return &cobra.Command{
		Use:       "completion bash|zsh|fish|powershell",
		Short:     "Print a shell completion script",
		Long:      completionLong,
		Example:   `  meshnode completion bash > /etc/bash_completion.d/meshnode`,
		ValidArgs: shells,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || !slices.Contains(shells, args[0]) {
				return fmt.Errorf("want one shell: %s", strings.Join(shells, ", "))
			}
			return nil
		},
		RunE: Action(func(_ context.Context, cmd *cobra.Command, args []string) error {
			return a.completion(cmd.Root(), args[0])
		}),
	}
}

func (a *App) completion(root *cobra.Command, shell string) error {
	switch shell {
	case "bash":
		return root.GenBashCompletionV2(a.Stdout, true)
	case "zsh":
		return root.GenZshCompletion(a.Stdout)
	case "fish":
		return root.GenFishCompletion(a.Stdout, true)
	}
	return root.GenPowerShellCompletionWithDesc(a.Stdout)
}
