package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// comparison describes one subcommand.
//
// Invariant: its command has only the flags that run reads.
type comparison struct {
	name    string
	summary string // its line in the list of commands

	rounds      int           // default of --rounds; 0 if it measures once, and has no such flag
	window      time.Duration // default of --time
	quickWindow time.Duration // default of --time with --quick
	noProfile   bool          // it has no flag --profile

	run runFunc
}

// runFunc prints results to stdout, and progress to stderr.
type runFunc func(ctx context.Context, o options, stdout, stderr io.Writer) error

// options holds the flags that the comparisons share.
type options struct {
	rounds  int
	window  time.Duration // the duration of one measurement
	quick   bool
	profile string // a directory, or empty
}

// command returns the subcommand with the shared flags. The caller adds the comparison's own flags.
func (c comparison) command() *cobra.Command {
	o := options{rounds: 1}
	cmd := &cobra.Command{
		Use:   c.name,
		Short: c.summary,
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.quick {
				if err := applyQuickDefaults(cmd.Flags()); err != nil {
					return err
				}
			}
			if err := o.check(); err != nil {
				return err
			}
			return c.run(cmd.Context(), o, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.BoolVar(&o.quick, "quick", false, "one short round with little data; too noisy to compare")
	flags.DurationVar(&o.window, "time", c.window, "duration of each measurement")
	setQuickDefault(cmd, "time", c.quickWindow)
	if c.rounds > 0 {
		flags.IntVar(&o.rounds, "rounds", c.rounds, "number of rounds")
		setQuickDefault(cmd, "rounds", 1)
	}
	if !c.noProfile {
		flags.StringVar(&o.profile, "profile", "", "write CPU profiles to this `directory`")
	}
	return cmd
}

func (o options) check() error {
	if o.rounds < 1 {
		return errors.New("--rounds: at least 1")
	}
	if o.window < minWindow {
		return fmt.Errorf("--time: at least %v", minWindow)
	}
	return nil
}

// quickDefault is the annotation of a flag that holds its default with --quick.
const quickDefault = "quick-default"

// setQuickDefault gives a flag of cmd another default for runs with --quick.
func setQuickDefault(cmd *cobra.Command, name string, value any) {
	flag := cmd.Flags().Lookup(name)
	flag.Annotations = map[string][]string{quickDefault: {fmt.Sprint(value)}}
	flag.Usage += fmt.Sprintf("; %v with --quick", value)
}

func applyQuickDefaults(flags *pflag.FlagSet) (err error) {
	flags.VisitAll(func(flag *pflag.Flag) {
		if value, ok := flag.Annotations[quickDefault]; ok && !flag.Changed {
			err = errors.Join(err, flag.Value.Set(value[0]))
		}
	})
	return err
}

func checkRange(flag string, value, least, most int) error {
	if value < least || value > most {
		return fmt.Errorf("%s: %d is not between %d and %d", flag, value, least, most)
	}
	return nil
}

func checkOutput(format string) error {
	if format != "text" && format != "json" {
		return fmt.Errorf("--output: %q is neither text nor json", format)
	}
	return nil
}

// selection is a flag that selects some of a list of names, so that a misspelled name fails before
// anything is built or started.
//
// Invariant: names is a non-empty subset of all, in the same order.
type selection struct {
	all   []string
	names []string
	isSet bool // names no longer holds the default
}

// selectAll returns a selection that has all names by default.
func selectAll(names ...string) *selection { return &selection{all: names, names: names} }

func (s *selection) addFlag(cmd *cobra.Command, name, usage string) { cmd.Flags().Var(s, name, usage) }

func (s *selection) has(name string) bool { return slices.Contains(s.names, name) }

// Set implements pflag.Value. It takes names separated by commas. A repeated flag adds names.
func (s *selection) Set(text string) error {
	wanted := strings.Split(text, ",")
	if s.isSet {
		wanted = append(wanted, s.names...)
	}
	names, err := pick(slices.Clone(s.all), wanted, func(name string) string { return name })
	if err != nil {
		return err
	}
	s.names = names
	s.isSet = true
	return nil
}

// String implements pflag.Value.
func (s *selection) String() string { return strings.Join(s.names, ",") }

// Type implements pflag.Value.
func (s *selection) Type() string { return "names" }

// namesOf returns the name of each row of a table.
func namesOf[T any](table []T, nameOf func(T) string) (names []string) {
	for _, row := range table {
		names = append(names, nameOf(row))
	}
	return names
}
