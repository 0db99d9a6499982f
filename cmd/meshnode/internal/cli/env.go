package main

import (
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// envPrefix is the prefix of all environment variables that the program reads.
const envPrefix = "MESHNODE_"

// exclusive marks flags of which at most one may be given. If one is on the command line, the
// variables of the others are ignored.
const exclusive = "meshnode_exclusive"

// envName returns the environment variable of a flag: MESHNODE_GOSSIP_KEY for gossip-key.
func envName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// documentEnv adds each flag's variable to its help text.
func documentEnv(root *cobra.Command) {
	for _, cmd := range root.Commands() {
		documentEnv(cmd)
		cmd.Flags().SortFlags = false
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			f.Usage += " [" + envName(f.Name) + "]"
		})
	}
}

// applyEnv sets flags that were not given from their environment variables.
func applyEnv(cmd *cobra.Command) error {
	flags := cmd.Flags()
	chosen := false // an exclusive flag is on the command line
	flags.Visit(func(f *pflag.Flag) { chosen = chosen || f.Annotations[exclusive] != nil })
	var failed error
	flags.VisitAll(func(f *pflag.Flag) {
		text := os.Getenv(envName(f.Name))
		if text == "" || f.Changed || f.Name == "help" || failed != nil {
			return
		}
		if chosen && f.Annotations[exclusive] != nil {
			return
		}
		if err := setFromEnv(flags, f, text); err != nil {
			failed = invalidValue(envName(f.Name), text, err)
		}
	})
	if failed != nil {
		return failed
	}
	return rejectEmptySecurity(flags)
}

// rejectEmptySecurity fails if a security setting is set but empty, as after a secret failed to
// expand. Treating it as unset would silently turn the protection off.
func rejectEmptySecurity(flags *pflag.FlagSet) error {
	for _, name := range []string{"gossip-key", "tls-cert", "tls-key", "tls-ca", "http-token", "http-cert", "http-key"} {
		f := flags.Lookup(name)
		if f == nil || strings.TrimSpace(f.Value.String()) != "" {
			continue
		}
		if f.Changed && f.Annotations[fromEnv] == nil {
			return usagef("--%s is empty; give it a value, or leave it out", name)
		}
		if _, set := os.LookupEnv(envName(name)); set {
			return usagef("%s is set but empty; give it a value, or unset it", envName(name))
		}
	}
	return nil
}

// fromEnv marks flags that were set from their environment variables.
const fromEnv = "meshnode_env"

// given reports whether a flag was given on the command line. A variable applies to all commands,
// so it is no mistake if one does not fit this command line.
func given(cmd *cobra.Command, name string) bool {
	f := cmd.Flags().Lookup(name)
	return f != nil && f.Changed && f.Annotations[fromEnv] == nil
}

func setFromEnv(flags *pflag.FlagSet, f *pflag.Flag, text string) error {
	if f.Annotations == nil {
		f.Annotations = map[string][]string{}
	}
	f.Annotations[fromEnv] = []string{"true"}
	if list, ok := f.Value.(pflag.SliceValue); ok {
		f.Changed = true
		return list.Replace(strings.Split(text, ","))
	}
	if err := f.Value.Set(text); err != nil {
		return err
	}
	f.Changed = true
	return nil
}
