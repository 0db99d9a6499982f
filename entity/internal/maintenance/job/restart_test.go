package job_test

import (
	"context"
	"testing"

	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// divertToFront restarts the owner of a key, so that its calls of a method to the other host reach front instead.
// front answers like a host that has just restarted, and whose app has yet to register the kind.
func (f *fleet) divertToFront(key, method string) *node.Node {
	_, name := f.front.TableOf("person").Lookup(key)
	divert := func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
		if call.Spec.Name() == method && call.Dest.Kind == rpc.ToPeer && call.Dest.Peer != name {
			call.Dest.Peer = "front"
		}
		return next(ctx, call)
	}
	f.must(f.Stop(name))
	owner := f.Start(name, func(cfg *node.Config) {
		cfg.AppVersion = f.releases[name].String()
		cfg.Interceptors.Client = []rpc.ClientInterceptor{divert}
	})
	f.Agree()
	return owner
}

func TestPurgeIsUnavailableWhileAHostLacksItsKind(t *testing.T) {
	runFleet(t, release{schema: 1, memory: true}, func(t *testing.T, f *fleet) {
		f.divertToFront("k", entityrpc.List("person").Name())
		_, err := entityrpc.Purge("person").Call(t.Context(), f.front, &entityrpc.PurgeRequest{Prefix: true}, rpc.Key("k"))
		if rpc.CodeOf(err) != rpc.Unavailable {
			t.Errorf("got %v; want Unavailable", err)
		}
	})
}

func TestMigrationRunsWhileItsAssigneeLacksItsKind(t *testing.T) {
	runFleet(t, release{schema: 1}, func(t *testing.T, f *fleet) {
		f.populate(10)
		f.deploy(release{schema: 2}, "a", "b")
		owner := f.divertToFront("", entityrpc.Migrate("person").Name())
		// The owner gives the kind's jobs up, so it passes the requests on to the other host.
		f.must(extension.Of(owner).Registers.Set(t.Context(), "singleton", "person/", owner.Name()))

		f.migrate()
		f.wantSchemas("[{2 10}]")
	})
}
