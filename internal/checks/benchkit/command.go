package benchkit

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

// Comparison describes one subcommand.
//
// Invariant: its command has only the flags that Run reads.
type Comparison struct {
	Name    string
	Summary string // its line in the list of commands

	Rounds      int           // default of --rounds; 0 if it measures once, and has no such flag
	Window      time.Duration // default of --time
	QuickWindow time.Duration // default of --time with --quick
	NoProfile   bool          // it has no flag --profile

	Run RunFunc
}

// RunFunc prints results to stdout, and progress to stderr.
type RunFunc func(ctx context.Context, o Options, stdout, stderr io.Writer) error

// Options holds the flags that the comparisons share.
type Options struct {
	Rounds  int
	Window  time.Duration // the duration of one measurement
	Quick   bool
	Profile string // a directory, or empty
}

// Command returns the subcommand with the shared flags. The caller adds the comparison's own flags.
func (c Comparison) Command() *cobra.Command {
	o := Options{Rounds: 1}
	cmd := &cobra.Command{
		Use:   c.Name,
		Short: c.Summary,
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Quick {
				if err := applyQuickDefaults(cmd.Flags()); err != nil {
					return err
				}
			}
			if err := o.check(); err != nil {
				return err
			}
			return c.Run(cmd.Context(), o, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.BoolVar(&o.Quick, "quick", false, "one short round with little data; too noisy to compare")
	flags.DurationVar(&o.Window, "time", c.Window, "duration of each measurement")
	SetQuickDefault(cmd, "time", c.QuickWindow)
	if c.Rounds > 0 {
		flags.IntVar(&o.Rounds, "rounds", c.Rounds, "number of rounds")
		SetQuickDefault(cmd, "rounds", 1)
	}
	if !c.NoProfile {
		flags.StringVar(&o.Profile, "profile", "", "write CPU profiles to this `directory`")
	}
	return cmd
}

func (o Options) check() error {
	if o.Rounds < 1 {
		return errors.New("--rounds: at least 1")
	}
	if o.Window < minWindow {
		return fmt.Errorf("--time: at least %v", minWindow)
	}
	return nil
}

// quickDefault is the annotation of a flag that holds its default with --quick.
const quickDefault = "quick-default"

// SetQuickDefault gives a flag of cmd another default for runs with --quick.
func SetQuickDefault(cmd *cobra.Command, name string, value any) {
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

func CheckRange(flag string, value, least, most int) error {
	if value < least || value > most {
		return fmt.Errorf("%s: %d is not between %d and %d", flag, value, least, most)
	}
	return nil
}

func CheckOutput(format string) error {
	if format != "text" && format != "json" {
		return fmt.Errorf("--output: %q is neither text nor json", format)
	}
	return nil
}

// Selection is a flag that selects some of a list of names, so that a misspelled name fails before
// anything is built or started.
//
// Invariant: names is a non-empty subset of all, in the same order.
type Selection struct {
	all   []string
	Names []string
	isSet bool // names no longer holds the default
}

// SelectAll returns a selection that has all names by default.
func SelectAll(names ...string) *Selection { return &Selection{all: names, Names: names} }

func (s *Selection) AddFlag(cmd *cobra.Command, name, usage string) { cmd.Flags().Var(s, name, usage) }

func (s *Selection) Has(name string) bool { return slices.Contains(s.Names, name) }

// Set implements pflag.Value. It takes names separated by commas. A repeated flag adds names.
func (s *Selection) Set(text string) error {
	wanted := strings.Split(text, ",")
	if s.isSet {
		wanted = append(wanted, s.Names...)
	}
	names, err := Pick(slices.Clone(s.all), wanted, func(name string) string { return name })
	if err != nil {
		return err
	}
	s.Names = names
	s.isSet = true
	return nil
}

// String implements pflag.Value.
func (s *Selection) String() string { return strings.Join(s.Names, ",") }

// Type implements pflag.Value.
func (s *Selection) Type() string { return "names" }

// NamesOf returns the name of each row of a table.
func NamesOf[T any](table []T, nameOf func(T) string) (names []string) {
	for _, row := range table {
		names = append(names, nameOf(row))
	}
	return names
}

// Pick returns the rows with the given names, in the order of the table.
func Pick[T any](table []T, names []string, nameOf func(T) string) ([]T, error) {
	known := NamesOf(table, nameOf)
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown name %q; choose from %s", name, strings.Join(known, ", "))
		}
	}
	return slices.DeleteFunc(table, func(row T) bool { return !slices.Contains(names, nameOf(row)) }), nil
}

// minWindow is the shortest meaningful measurement window.
const minWindow = 25 * time.Millisecond
