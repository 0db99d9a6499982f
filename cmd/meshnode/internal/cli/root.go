package cli

import (
	"github.com/spf13/cobra"
)

// Group is a titled section of the command list in the help.
type Group struct {
	Title    string
	Commands []*cobra.Command
}

// NewRoot returns a root command with the commands of groups. It adds help, version and completion
// to the last group.
func NewRoot(a *App, groups ...Group) *cobra.Command {
	root := &cobra.Command{
		Use:               "meshnode",
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return applyEnv(cmd) },
		// report adds the suggestion itself, to keep the error on one line.
		DisableSuggestions:         true,
		SuggestionsMinimumDistance: 2,
	}
	last := &groups[len(groups)-1]
	last.Commands = append(last.Commands, newVersion(a), newCompletion(a))
	for _, group := range groups {
		root.AddGroup(&cobra.Group{ID: group.Title, Title: group.Title})
		for _, cmd := range group.Commands {
			cmd.GroupID = group.Title
			root.AddCommand(cmd)
		}
	}
	root.SetHelpCommand(newHelp(a))
	root.SetHelpCommandGroupID(last.Title)
	root.SetHelpFunc(a.help)
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return flagError(err) })
	root.SetIn(a.Stdin)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	documentEnv(root)
	return root
}

// Parent adds subs to cmd and returns cmd. Run without a subcommand, cmd prints its help.
func Parent(cmd *cobra.Command, subs ...*cobra.Command) *cobra.Command {
	cmd.SuggestionsMinimumDistance = 2
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return unknownCommand(cmd, args[0])
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	cmd.AddCommand(subs...)
	return cmd
}
