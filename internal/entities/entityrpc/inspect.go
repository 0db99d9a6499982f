package entityrpc

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/rpc"
)

// RequireKind fails unless a node hosts the kind. Check it before you call a built-in method, which
// an app that serves plain methods of the same service would otherwise receive. The error for an
// unknown kind is NotFound, and names the known ones.
func RequireKind(ctx context.Context, c rpc.Caller, name string) error {
	kinds, err := ListKinds(ctx, c)
	if err != nil {
		return err
	}
	var names []string
	for _, k := range kinds {
		if k.Name == name {
			return nil
		}
		names = append(names, k.Name)
	}
	if len(names) == 0 {
		return rpc.Errorf(rpc.NotFound, "unknown kind %.128q; no node hosts entities", name)
	}
	return rpc.Errorf(rpc.NotFound, "unknown kind %.128q; the kinds are %.512s", name, strings.Join(names, ", "))
}

// Printable is Details in the form in which the gateway and the command line print it.
type Printable struct {
	Summary
	State  any     `json:"state"`
	Timers []Timer `json:"timers"` // never nil
}

// Printable converts the state for encoding/json. An app's JSON text is not decoded, so its numbers
// and the order of its members are unchanged. A state that is invalid becomes a base64 string.
func (d *Details) Printable() Printable {
	p := Printable{Summary: d.Summary, Timers: append([]Timer{}, d.Timers...)}
	switch {
	case !d.JSON || len(d.State) == 0:
		p.State = jsonpack.Printable(d.State)
	case json.Valid(d.State):
		p.State = json.RawMessage(d.State)
	default:
		p.State = d.State
	}
	return p
}
