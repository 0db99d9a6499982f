package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const explainLong = `Asks every member where a key belongs, and says whether they agree.

The node at --addr asks all members that it knows: each tells the owner of the
key by its own table, the fingerprint of that table, how many members it sees,
and when its table last changed. Members agree on every key if all are ready, have
the same fingerprint, and mean the same processes by the names in it: one that was
just started again is another process in the same table, which the digest of the
live members tells apart. Those that differ are shown in groups, the largest first:
as a rule the smaller group has yet to hear of the last change, or cannot.

Each service has a table of its own. If your members serve different services, name
the one that the key belongs to with --service.

Of many members only some are shown, first those whose NOTE says something
unusual; --all shows all, and so does -o json.

The exit status is 1 if they disagree, or somebody is not ready or does not answer.`

func newExplain(a *app) *cobra.Command {
	var timeout time.Duration
	var all bool
	var service string
	cmd := &cobra.Command{
		Use:   "explain KEY",
		Short: "Ask every member where a key belongs",
		Long:  explainLong,
		Example: `  meshnode explain alice
  meshnode explain alice --addr 10.0.0.7:7101 -o json | jq .agree
  until meshnode explain alice >/dev/null 2>&1; do sleep 1; done   # wait for agreement`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return errors.New("want one key, as in 'meshnode explain alice'")
			}
			return nil
		},
		RunE: action(func(ctx context.Context, _ *cobra.Command, args []string) error {
			return a.explain(ctx, args[0], timeout, all, service)
		}),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	a.anyAddrFlag(cmd)
	flagOf(cmd, &timeout, "timeout", "t", "2s", "`time` that a member may take to answer", parseTimeout)
	cmd.Flags().BoolVar(&all, "all", false, "show all members")
	serviceFlag(cmd, &service)
	a.outputFlag(cmd)
	return cmd
}

// explanation combines the answers of all members.
type explanation struct {
	Key    string       `json:"key"`
	Agree  bool         `json:"agree"`
	Groups []viewGroup  `json:"groups"` // members grouped by their view, the largest group first
	Silent []silentNode `json:"silent"` // members that did not answer
}

// viewGroup is a group of members that have the same table, with the same processes in it.
type viewGroup struct {
	Fingerprint   string              `json:"fingerprint"`
	MembersDigest string              `json:"members_digest"`
	Owners        []node.OwnerInfo    `json:"owners"`
	Partition     uint32              `json:"partition"`
	Members       []node.ExplainReply `json:"members"`
}

// silentNode is a member that did not answer.
type silentNode struct {
	Node  string    `json:"node"`
	Error errorJSON `json:"error"`
}

func (a *app) explain(ctx context.Context, key string, timeout time.Duration, all bool, service string) error {
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	body, err := rpc.Encode(nil, &node.ExplainRequest{Key: key, Service: service})
	if err != nil {
		return err
	}
	answers, err := forward(ctx, c, &node.ForwardRequest{
		Method: node.Explain.Name(), Body: body, All: true, Idempotent: true,
	}, rpc.Timeout(timeout))
	if err != nil {
		return err
	}
	if len(answers) > 0 && !slices.ContainsFunc(answers, func(a node.ForwardAnswer) bool { return a.Code != rpc.NotFound }) {
		return answers[0].Err() // all agree that there is no such service
	}
	x := explainAnswers(key, answers)
	if a.json() {
		err = a.printJSON(x)
	} else {
		err = a.printLines(x.lines(all)...)
	}
	if err == nil && !x.Agree {
		err = failf(rpc.FailedPrecondition, "no agreement on key %s: %s", printable(key), x.obstacles())
	}
	return err
}

// obstacles says why the members do not count as agreed.
func (x *explanation) obstacles() string {
	var all []string
	if len(x.Groups) > 1 {
		all = append(all, fmt.Sprintf("the members have %d different views", len(x.Groups)))
	}
	if n := x.unready(); n > 0 {
		all = append(all, plural(n, "member is", "members are")+" not ready")
	}
	if n := len(x.Silent); n > 0 {
		all = append(all, plural(n, "member", "members")+" did not answer")
	}
	return cmp.Or(strings.Join(all, ", "), "no member was asked")
}

// explainAnswers groups the answers of the members.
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
			x.Silent = append(x.Silent, silentNode{answer.Node, errorJSON{Code: e.Code.String(), Message: e.Message}})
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

// unready returns how many members answered but are not ready.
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
