package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/report"
)

// The exit statuses.
const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
	exitCut     = 130 // ended by a second signal
)

// failure is the error of a valid command that did not succeed. Every other error is a usage error.
type failure struct {
	code   rpc.Code // if OK, the code follows from err
	err    error
	logged bool // the error has been printed or logged already

	notExecuted *bool // see rpc.NotExecuted; nil unless the command is call
}

// Error implements error.
func (f *failure) Error() string { return f.err.Error() }

// Unwrap returns the cause.
func (f *failure) Unwrap() error { return f.err }

// failf returns a failure with a formatted message.
func failf(code rpc.Code, format string, args ...any) error {
	return &failure{code: code, err: fmt.Errorf(format, args...)}
}

// callFailure returns the error of the command call as a failure that says whether the call was
// provably not executed. It does not change nil, a usage error, or a failure that says so already.
func callFailure(err error, notExecuted bool) error {
	var u *usageError
	if err == nil || errors.As(err, &u) {
		return err
	}
	var f *failure
	if !errors.As(err, &f) {
		f = &failure{err: err}
		err = f
	}
	if f.notExecuted == nil {
		f.notExecuted = &notExecuted
	}
	return err
}

// usageError is the error of an invalid command line.
type usageError struct{ err error }

// Error implements error.
func (e *usageError) Error() string { return e.err.Error() }

func usagef(format string, args ...any) error {
	return &usageError{fmt.Errorf(format, args...)}
}

// action wraps a command's body. It turns the body's errors into failures, unless they are usage
// errors.
func action(body func(ctx context.Context, cmd *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		err := body(cmd.Context(), cmd, args)
		var f *failure
		var u *usageError
		if err == nil || errors.As(err, &f) || errors.As(err, &u) {
			return err
		}
		return &failure{err: err}
	}
}

// report prints in one line why a command failed, and returns the exit status.
func (a *app) report(cmd *cobra.Command, err error) int {
	if err == nil {
		return exitOK
	}
	path := cmd.CommandPath()
	var f *failure
	if !errors.As(err, &f) {
		if !cmd.HasParent() {
			err = unknownCommand(cmd, err)
		}
		fmt.Fprintf(a.stderr, "%s: %s; see '%s --help'\n", path, report.OneLine(withoutPackages(err.Error())), path)
		return exitUsage
	}
	switch {
	case f.logged:
	case a.json():
		a.reportJSON(f)
	case errors.Is(err, context.Canceled):
		fmt.Fprintf(a.stderr, "%s: interrupted\n", path)
	default:
		fmt.Fprintf(a.stderr, "%s: %s\n", path, report.OneLine(withoutPackages(err.Error())))
	}
	return exitFailure
}

func (a *app) reportJSON(f *failure) {
	line, err := json.Marshal(map[string]errorJSON{"error": f.json()})
	if err != nil {
		line = []byte(err.Error())
	}
	fmt.Fprintf(a.stderr, "%s\n", line)
}

// errorJSON is a failure in JSON output.
type errorJSON struct {
	Code        string `json:"code"`
	Message     string `json:"message"`
	NotExecuted *bool  `json:"not_executed,omitempty"` // only in the errors of call
}

func (f *failure) json() errorJSON {
	if f.code != rpc.OK {
		return errorJSON{Code: f.code.String(), Message: f.Error(), NotExecuted: f.notExecuted}
	}
	if errors.Is(f.err, fs.ErrNotExist) {
		return errorJSON{Code: rpc.NotFound.String(), Message: f.Error(), NotExecuted: f.notExecuted}
	}
	e := rpc.AsError(f.err)
	return errorJSON{Code: e.Code.String(), Message: e.Message, NotExecuted: f.notExecuted}
}

// unknownCommand adds the most similar command to an error about an unknown one.
func unknownCommand(root *cobra.Command, err error) error {
	var name string
	if _, scanErr := fmt.Sscanf(err.Error(), "unknown command %q", &name); scanErr != nil {
		return err
	}
	if near := root.SuggestionsFor(name); len(near) > 0 {
		return fmt.Errorf("unknown command %q (did you mean %q?)", name, near[0])
	}
	return fmt.Errorf("unknown command %q", name)
}

// flagError rewrites pflag's errors so that they say how to correct the flag.
func flagError(err error) error {
	var invalid *pflag.InvalidValueError
	var needs *pflag.ValueRequiredError
	switch {
	case errors.As(err, &invalid):
		return invalidValue("--"+invalid.GetFlag().Name, invalid.GetValue(), invalid.Unwrap())
	case errors.As(err, &needs):
		value, _ := pflag.UnquoteUsage(needs.GetFlag())
		return fmt.Errorf("--%s needs a value: --%s <%s>", needs.GetFlag().Name, needs.GetFlag().Name, value)
	}
	return err
}

// invalidValue returns an error for an invalid value of a flag or a variable.
func invalidValue(what, given string, why error) error {
	if strings.Contains(why.Error(), strconv.Quote(given)) { // why quotes the value itself
		return fmt.Errorf("%s: %w", what, why)
	}
	return fmt.Errorf("%s %q: %w", what, given, why)
}

// withoutPackages removes the names of this project's packages from an error text, as they mean
// nothing to a user of the command line.
func withoutPackages(text string) string {
	text = strings.Replace(text, node.ErrConfig.Error()+": "+membership.ErrConfig.Error(), node.ErrConfig.Error(), 1) // both read the same
	return strings.NewReplacer("node: ", "", "membership: ", "", "transport: ", "", "router: ", "", "certs: ", "", "datadir: ", "").Replace(text)
}
