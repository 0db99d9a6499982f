package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/config"
	"github.com/meshnode/meshnode/rpc"
)

func newPolicy(a *cli.App) *cobra.Command {
	const example = "  meshnode policy test --policy policy.yaml shop cart.Add eu/alice"
	var path string
	test := &cobra.Command{
		Use: "test CALLER METHOD [KEY]", Short: "Show whether a policy allows a call",
		Long: `Evaluates a policy file for a caller with the role call, without a node. It exits with status 1 if
the call is denied. A subscription is the method KIND.WatchEvents. A listing is KIND.ListStates,
and a find is KIND.FindStates, each with the prefix of its keys as the key. No rule applies to
methods that require the role read or admin.`,
		Example: example,
		Args:    cli.ArgCount(2, 3, "want a caller, a method and optionally a key"),
		RunE: cli.Action(func(_ context.Context, _ *cobra.Command, args []string) error {
			return testPolicy(a, path, args[0], args[1], cmp.Or(args[2:]...))
		}),
	}
	test.Flags().StringVar(&path, "policy", "", "the policy `file`")
	a.OutputFlag(test)
	return cli.Parent(&cobra.Command{
		Use: "policy", Short: "Test an access policy", Example: example,
		Long: "The file of 'meshnode run --policy' limits callers to methods and key prefixes.\nSee docs/how-to/restrict-access.md.",
	}, test)
}

type verdict struct {
	Allowed bool `json:"allowed"`
	Rule    int  `json:"rule,omitempty"` // counted from 1
}

func testPolicy(a *cli.App, path, caller, method, key string) error {
	if path == "" {
		return cli.Usagef("want --policy FILE")
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return cli.Usagef("%w", err) // not status 1, which means denied
	}
	p, err := config.ParsePolicy(string(text))
	if err != nil {
		return cli.Usagef("%s: %w", path, err)
	}
	if rule := p.Match(rpc.Identity{Name: caller}, method, key) + 1; rule > 0 {
		return a.Print(verdict{true, rule}, fmt.Sprint("allowed by rule ", rule))
	}
	return cmp.Or[error](a.Print(verdict{}, "denied: no rule matches"), &cli.Failure{Err: errors.New("denied"), Logged: true})
}
