package runcmd

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/meshnode/meshnode/internal/cmd/cli"
)

// removedSettings says what to do in place of each setting that an earlier version had.
func removedSettings() map[string]string {
	return map[string]string{
		"adaptive-admission": "leave it out, because a node queues and sheds excess calls by default",
		"insecure-gossip":    "give all nodes a --gossip-key from 'meshnode keygen'",
		"jwt-keys":           "name the keys with their issuer, as in --jwt-issuer 'URL keys=SOURCE'",
		"otlp-endpoint":      "set the variable OTEL_EXPORTER_OTLP_ENDPOINT",
		"pprof":              "leave it out, because --http always serves /debug/pprof/ to admins",
	}
}

// ExplainRemoved is a command's handler of flag errors, which adds advice for a removed flag.
func ExplainRemoved(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if advice := removedSettings()[unknown.GetSpecifiedName()]; advice != "" {
			return fmt.Errorf("--%s was removed; %s", unknown.GetSpecifiedName(), advice)
		}
	}
	return cmd.Root().FlagErrorFunc()(cmd, err)
}

// rejectRemovedEnv fails instead of warning, because the node would not behave as its operator expects.
func rejectRemovedEnv() error {
	for name, advice := range removedSettings() {
		if os.Getenv(cli.EnvName(name)) != "" {
			return cli.Usagef("%s was removed; %s", cli.EnvName(name), advice)
		}
	}
	return nil
}

// hideDevFlags hides the flags that only dev and tests pass to run.
func hideDevFlags(flags *pflag.FlagSet) {
	for _, name := range []string{"dev-faults", "jwt-dev", "watch", "watch-ignore", "damping"} {
		flags.Lookup(name).Hidden = true
	}
}
