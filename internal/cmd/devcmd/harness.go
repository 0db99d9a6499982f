package devcmd

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/cmd/cli"
	"github.com/meshnode/meshnode/internal/cmd/config"
	"github.com/meshnode/meshnode/internal/cmd/testnode"
)

// runHarness runs the node of one test, with the policy and the limits of the nearest project.
func runHarness(ctx context.Context, a *cli.App, cmd *cobra.Command, f *devFlags) (err error) {
	testnode.Greet(a.Stdout)
	if err := enterProject(); err != nil {
		return err
	}
	if err := f.load(a, cmd); err != nil {
		return err
	}

	output := zerolog.ConsoleWriter{Out: a.Stderr, NoColor: true, PartsExclude: []string{zerolog.TimestampFieldName}}
	cfg := testnode.Config{
		Faults:   f.faults,
		Memory:   f.memoryLimit,
		UserRate: f.users.Rate(),
		Origins:  f.origins,
		Logger:   zerolog.New(output),
	}
	if cfg.Start, err = time.Parse(time.RFC3339, f.harness); err != nil {
		return cli.Usagef("--harness: %w", err)
	}
	if f.policy != "" {
		text, err := os.ReadFile(f.policy)
		if err != nil {
			return fmt.Errorf("cannot read the policy: %w", err)
		}
		if cfg.Policy, err = config.ParsePolicy(string(text)); err != nil {
			return fmt.Errorf("%s: %w", f.policy, err)
		}
	}
	return testnode.Run(ctx, cfg, a.Stdin, a.Stdout)
}

// enterProject changes to the nearest directory with a project file, if there is one. Its paths are relative to that.
func enterProject() error {
	if _, err := os.Stat(projectFile); err == nil || projectAbove() == "" {
		return nil
	}
	return os.Chdir(projectAbove())
}
