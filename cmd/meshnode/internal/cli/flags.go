package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
)

// value is a flag of any type. parse checks and converts its text, so that malformed values are
// rejected before the command does anything.
type value[T any] struct {
	to    *T
	text  string
	parse func(text string) (T, error)
}

// Set implements pflag.Value.
func (v *value[T]) Set(text string) error {
	got, err := v.parse(text)
	if err != nil {
		return err
	}
	*v.to, v.text = got, text
	return nil
}

// String implements pflag.Value.
func (v *value[T]) String() string { return v.text }

// Type implements pflag.Value. The help does not show it, as usage texts name the value in
// backquotes.
func (v *value[T]) Type() string { return "value" }

// flagOf adds to cmd a flag that parse reads. If initial is empty, *to keeps its value.
func flagOf[T any](cmd *cobra.Command, to *T, name, short, initial, usage string, parse func(string) (T, error)) {
	v := &value[T]{to: to, parse: parse}
	if initial != "" {
		if err := v.Set(initial); err != nil {
			panic(fmt.Sprintf("default of --%s: %v", name, err))
		}
	}
	cmd.Flags().VarP(v, name, short, usage)
}

// choiceFlag adds to cmd a flag that accepts only the choices, with shell completion.
func choiceFlag(cmd *cobra.Command, to *string, name, short, initial, usage string, choices ...string) {
	flagOf(cmd, to, name, short, initial, usage, func(text string) (string, error) {
		if !slices.Contains(choices, text) {
			return "", wantOneOf(choices)
		}
		return text, nil
	})
	completeChoices(cmd, name, choices)
}

func completeChoices(cmd *cobra.Command, name string, choices []string) {
	err := cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(choices, cobra.ShellCompDirectiveNoFileComp))
	if err != nil {
		panic(err) // the flag does not exist
	}
}

func wantOneOf(choices []string) error {
	last := len(choices) - 1
	return fmt.Errorf("want %s or %s", strings.Join(choices[:last], ", "), choices[last])
}

// list is a flag that may be given several times. Its environment variable separates items by
// commas. So does the flag itself if commas is set.
type list struct {
	items  *[]string
	check  func(item string) error
	commas bool // items never contain a comma
}

// Set implements pflag.Value. If one item is invalid, it adds none.
func (l *list) Set(text string) error {
	items := []string{text}
	if l.commas {
		items = splitList(text)
	}
	for _, item := range items {
		if err := l.check(item); err != nil {
			return err
		}
	}
	*l.items = append(*l.items, items...)
	return nil
}

// splitList splits text at commas and trims the items.
func splitList(text string) []string {
	items := strings.Split(text, ",")
	for i, item := range items {
		items[i] = strings.TrimSpace(item)
	}
	return items
}

// String implements pflag.Value.
func (l *list) String() string { return strings.Join(*l.items, ",") }

// Type implements pflag.Value.
func (l *list) Type() string { return "value" }

// Append implements pflag.SliceValue.
func (l *list) Append(text string) error { return l.Set(text) }

// Replace implements pflag.SliceValue.
func (l *list) Replace(items []string) error {
	*l.items = nil
	for _, item := range items {
		if err := l.Set(strings.TrimSpace(item)); err != nil {
			return err
		}
	}
	return nil
}

// GetSlice implements pflag.SliceValue.
func (l *list) GetSlice() []string { return *l.items }

func checkSeed(text string) error {
	_, err := membership.ParseSeed(text)
	return err
}

func checkPair(text string) error {
	if key, _, ok := strings.Cut(text, "="); !ok || key == "" {
		return errors.New("want key=value")
	}
	return nil
}

// errBind says what --bind accepts.
var errBind = errors.New("want ip:port or a name of this host, such as 127.0.0.1:7101 or localhost:7101 (port 0: any free one)")

// parseBind checks "host:port" without resolving host. Port 0 means any free one.
func parseBind(text string) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil || host == "" {
		return "", errBind
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "", errBind
	}
	if _, err := netip.ParseAddr(host); err != nil && !nameLike(host) {
		return "", errBind
	}
	return text, nil
}

// nameLike reports whether text can be a host name. Text that looks like an IP address cannot.
func nameLike(text string) bool {
	seed, err := membership.ParseSeed(text + ":1")
	return err == nil && seed.Host == text && strings.Trim(text, "0123456789.") != ""
}

// parseHostPort checks "host:port" without resolving host.
func parseHostPort(text string) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil || host == "" {
		return "", errors.New("want host:port, such as 127.0.0.1:7101")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", fmt.Errorf("port %q; want a number from 1 to 65535", port)
	}
	return text, nil
}

// parseHostPorts checks one "host:port" or several with commas between them.
func parseHostPorts(text string) (string, error) {
	for one := range strings.SplitSeq(text, ",") {
		if _, err := parseHostPort(strings.TrimSpace(one)); err != nil {
			return "", err
		}
	}
	return text, nil
}

// parseAdvertise checks the "host:port" at which others reach a node.
func parseAdvertise(text string) (string, error) {
	if _, err := parseHostPort(text); err != nil {
		return "", err
	}
	host, _, _ := net.SplitHostPort(text)
	if ip, err := netip.ParseAddr(host); err == nil {
		if problem := membership.AddrProblem(ip); problem != "" {
			return "", errors.New(problem)
		}
	}
	return text, nil
}

func parseWeight(text string) (float64, error) {
	w, err := strconv.ParseFloat(text, 64)
	if err != nil || !(w >= router.MinWeight && w <= router.MaxWeight) {
		return 0, fmt.Errorf("want a number from %v to %v", router.MinWeight, router.MaxWeight)
	}
	return w, nil
}

// parseCount returns a parser for whole numbers from least to most.
func parseCount(least, most int) func(string) (int, error) {
	return func(text string) (int, error) {
		n, err := strconv.Atoi(text)
		if err != nil || n < least || n > most {
			return 0, fmt.Errorf("want a whole number from %d to %d", least, most)
		}
		return n, nil
	}
}

// parseWait is like parseTimeout but also accepts 0.
func parseWait(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, errors.New("want a duration, such as 30s, or 0")
	}
	return d, nil
}

func parseTimeout(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, errors.New("want a positive duration, such as 500ms or 5s")
	}
	return d, nil
}

// serviceFlag adds the flag --service, which says whose keys are meant.
func serviceFlag(cmd *cobra.Command, to *string) {
	cmd.Flags().StringVar(to, "service", "", "the keys of this `service`, such as cart, whose members are those that serve it; without it, those of the mesh itself")
}
