package inspectcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const explainLong = `Asks every member for the owner of a key and reports whether they agree.

The node at --addr queries all members it knows. Each reports the key's owner, the
fingerprint of its routing table, its member count, and when its table last changed.
Members agree on every key if all are ready and have the same fingerprint and the same
membership digest. The digest detects a restarted node, which keeps its name and its
place in the table. Members that differ are shown in groups, largest first. Usually
the smaller group has not yet received the latest change.

Each service has its own routing table. If your members serve different services,
select one with --service.

In a large cluster only some members are listed, starting with those that have a NOTE.
--all and -o json list all of them.

The exit status is 1 if the members disagree, or one is not ready or does not reply.`

func newExplain(a *cli.App) *cobra.Command {
	var timeout time.Duration
	var all bool
	var service string
	cmd := &cobra.Command{
		Use:   "explain KEY",
		Short: "Check that all members agree on a key's owner",
		Long:  explainLong,
		Example: `  meshnode explain alice
  meshnode explain alice --addr 10.0.0.7:7101 -o json | jq .agree
  until meshnode explain alice >/dev/null 2>&1; do sleep 1; done   # wait for agreement`,
		Args: cli.ArgCount(1, 1, "want one key, as in 'meshnode explain alice'"),
		RunE: a.WithClient(func(ctx context.Context, c rpc.Caller, args []string) error {
			return runExplain(ctx, a, c, args[0], timeout, all, service)
		}),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	a.AnyAddrFlag(cmd)
	cli.Flag(cmd, &timeout, "timeout", "t", "2s", "wait this `duration` for each member's reply", cli.ParseTimeout)
	cmd.Flags().BoolVar(&all, "all", false, "show all members")
	serviceFlag(cmd, &service)
	a.OutputFlag(cmd)
	return cmd
}

// explanation is the result of explain: every member's view of one key.
type explanation struct {
	Key    string       `json:"key"`
	Agree  bool         `json:"agree"`
	Groups []viewGroup  `json:"groups"` // largest group first
	Silent []silentNode `json:"silent"` // members that did not answer
}

// viewGroup is a set of members with the same routing table and the same set of live processes.
type viewGroup struct {
	Fingerprint   string              `json:"fingerprint"`
	MembersDigest string              `json:"members_digest"`
	Owners        []node.OwnerInfo    `json:"owners"`
	Partition     uint32              `json:"partition"`
	Members       []node.ExplainReply `json:"members"`
}

// silentNode is a member that failed to reply.
type silentNode struct {
	Node  string        `json:"node"`
	Error cli.ErrorJSON `json:"error"`
}

func runExplain(ctx context.Context, a *cli.App, c rpc.Caller, key string, timeout time.Duration, all bool, service string) error {
	answers, err := broadcast(ctx, c, node.Explain.Name(), &node.ExplainRequest{Key: key, Service: service}, timeout)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(answers, func(a node.ForwardAnswer) bool { return a.Code != rpc.NotFound }) {
		return answers[0].Err() // no member knows the service
	}
	x := explainAnswers(key, answers)
	err = a.Print(x, x.lines(all)...)
	if err == nil && !x.Agree {
		err = cli.Failf(rpc.FailedPrecondition, "no agreement on key %s: %s", render.Printable(key), x.disagreement())
	}
	return err
}

// disagreement lists the reasons why Agree is false.
func (x *explanation) disagreement() string {
	var all []string
	if len(x.Groups) > 1 {
		all = append(all, fmt.Sprintf("the members have %d different views", len(x.Groups)))
	}
	if n := x.unready(); n > 0 {
		all = append(all, render.Plural(n, "member is", "members are")+" not ready")
	}
	if n := len(x.Silent); n > 0 {
		all = append(all, render.Plural(n, "member", "members")+" did not answer")
	}
	return cmp.Or(strings.Join(all, ", "), "no member was asked")
}

// explainAnswers groups the members' replies by their view of the cluster.
func explainAnswers(key string, answers []node.ForwardAnswer) *explanation {
	x := &explanation{Key: key, Groups: []viewGroup{}, Silent: []silentNode{}}
	for i := range answers {
		answer := &answers[i]
		var reply node.ExplainReply
		err := answer.Err()
		if err == nil {
			err = rpc.Decode(answer.Body, &reply)
		}
		if err != nil {
			e := rpc.AsError(err)
			x.Silent = append(x.Silent, silentNode{answer.Node, cli.ErrorJSON{Code: e.Code.String(), Message: e.Message}})
			continue
		}
		at := slices.IndexFunc(x.Groups, func(g viewGroup) bool {
			return g.Fingerprint == reply.Fingerprint && g.MembersDigest == reply.MembersDigest
		})
		if at < 0 {
			at = len(x.Groups)
			x.Groups = append(x.Groups, viewGroup{
				Fingerprint: reply.Fingerprint, MembersDigest: reply.MembersDigest, Owners: reply.Owners, Partition: reply.Partition,
			})
		}
		x.Groups[at].Members = append(x.Groups[at].Members, reply)
	}
	slices.SortStableFunc(x.Groups, func(a, b viewGroup) int { return len(b.Members) - len(a.Members) })
	x.Agree = len(x.Groups) == 1 && len(x.Silent) == 0 && x.unready() == 0
	return x
}

// unready returns the number of members that replied but are not ready.
func (x *explanation) unready() (n int) {
	for _, g := range x.Groups {
		for i := range g.Members {
			if !g.Members[i].Ready {
				n++
			}
		}
	}
	return n
}
