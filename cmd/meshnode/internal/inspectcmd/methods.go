package main

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const methodsLong = `Lists the methods that the members serve, and which members serve them. "cart.*"
stands for all methods of a service that a program beside the node serves. The
mesh's own methods are left out, unless --all is given.`

// methodJSON is a method in JSON output.
type methodJSON struct {
	Method string   `json:"method"`
	Nodes  []string `json:"nodes"`
}

func newMethods(a *app) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "methods",
		Short: "List the methods of the mesh, and who serves them",
		Long:  methodsLong,
		Example: `  meshnode methods
  meshnode methods -o json | jq -r '.[].method'`,
		Args: noArgs,
		RunE: action(func(ctx context.Context, _ *cobra.Command, _ []string) error { return a.methods(ctx, all) }),
	}
	a.anyAddrFlag(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "list the mesh's own methods too")
	a.outputFlag(cmd)
	return cmd
}

func (a *app) methods(ctx context.Context, own bool) error {
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	body, err := rpc.Encode(nil, &node.MethodsRequest{})
	if err != nil {
		return err
	}
	answers, err := forward(ctx, c, &node.ForwardRequest{Method: node.Methods.Name(), Body: body, All: true, Idempotent: true}, rpc.Timeout(5*time.Second))
	if err != nil {
		return err
	}
	by, silent := serversOf(answers, own)
	list := make([]methodJSON, 0, len(by))
	for _, name := range slices.Sorted(maps.Keys(by)) {
		slices.Sort(by[name])
		list = append(list, methodJSON{name, by[name]})
	}
	if a.json() {
		err = a.printJSON(list)
	} else {
		t := newTable("METHOD", ">NODES", "NAMES")
		for _, m := range list {
			t.add(m.Method, thousands(len(m.Nodes)), listed(m.Nodes, shownNames))
		}
		err = a.printLines(t.lines()...)
	}
	if err == nil && len(silent) > 0 {
		return failf(rpc.Unavailable, "%s did not answer", listed(silent, shownNames))
	}
	return err
}

// serversOf returns the names of the nodes that serve each method, and of those that did not
// answer.
func serversOf(answers []node.ForwardAnswer, own bool) (by map[string][]string, silent []string) {
	by = make(map[string][]string)
	for i := range answers {
		var reply node.MethodsReply
		if answers[i].Err() != nil || rpc.Decode(answers[i].Body, &reply) != nil {
			silent = append(silent, answers[i].Node)
			continue
		}
		for _, name := range reply.Methods {
			if own || !strings.HasPrefix(name, "mesh.") && !strings.HasPrefix(name, "outbox.") {
				by[name] = append(by[name], reply.Node)
			}
		}
	}
	return by, silent
}
