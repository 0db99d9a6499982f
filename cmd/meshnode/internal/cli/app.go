package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

// The output formats.
const (
	outputText = "text"
	outputJSON = "json"
)

// app holds what all commands share: their input and output, and the flags that most of them have.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	executable     func() (string, error) // path of this program, to run it again

	output string // text or json
	addr   string // of the node to ask
	tls    tlsFlags
}

// execute runs the command that args name, and returns the exit status.
func (a *app) execute(ctx context.Context, args []string) int {
	root := newRoot(a)
	root.SetArgs(append([]string{}, args...)) // cobra takes nil for os.Args
	cmd, err := root.ExecuteContextC(ctx)
	return a.report(cmd, err)
}

func (a *app) json() bool { return a.output == outputJSON }

// outputFlag adds the flag -o to cmd.
func (a *app) outputFlag(cmd *cobra.Command) {
	choiceFlag(cmd, &a.output, "output", "o", outputText, "print text or json, in the `format` given", outputText, outputJSON)
}

// printJSON prints one JSON document, indented for people.
func (a *app) printJSON(v any) error {
	enc := json.NewEncoder(a.stdout)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printJSONLine prints one JSON document on a line of its own.
func (a *app) printJSONLine(v any) error {
	enc := json.NewEncoder(a.stdout)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// printLines prints lines of text output.
func (a *app) printLines(lines ...string) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(a.stdout, line); err != nil {
			return err
		}
	}
	return nil
}

// load returns the data that an argument means: the file's for @file, standard input for -, or else
// the text itself.
func (a *app) load(arg string) ([]byte, error) {
	switch {
	case arg == "-":
		return io.ReadAll(a.stdin)
	case len(arg) > 1 && arg[0] == '@':
		return os.ReadFile(arg[1:])
	}
	return []byte(arg), nil
}

// noArgs rejects arguments of commands that take none.
func noArgs(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("unexpected argument %q", args[0])
	}
	return nil
}

// exactly rejects any number of arguments other than n.
func exactly(n int, what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != n {
			return fmt.Errorf("want %s, got %s", what, plural(len(args), "argument", "arguments"))
		}
		return nil
	}
}

// quoteArg quotes an argument for a shell if that is necessary.
func quoteArg(arg string) string {
	if strings.ContainsAny(arg, " '\"$`\\|&;<>()*?[]#~!{}\t\n") || arg == "" {
		return "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	return arg
}
