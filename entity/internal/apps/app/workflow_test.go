package app

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/apps/appproto"
	"github.com/meshnode/meshnode/entity/internal/workflows/engine"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

type appFunc func(context.Context) (*appproto.Response, error)

func (f appFunc) Invoke(ctx context.Context, _ *appproto.Request) (*appproto.Response, error) {
	return f(ctx)
}

func instanceIn(t *testing.T, app appFunc) *instance {
	return &instance{lifetime: t.Context(), invoke: app.Invoke, caller: new(rpc.Identity), workflow: "job"}
}

func TestCloseIsRepeatedWhileTheAppIsBusy(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var calls atomic.Int32
		instanceIn(t, func(ctx context.Context) (*appproto.Response, error) {
			switch calls.Add(1) {
			case 1:
				return nil, new(admission.Rejection)
			case 2:
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return new(appproto.Response), nil
		}).Close()
		if time.Sleep(2 * time.Minute); calls.Load() != 3 {
			t.Errorf("%d calls; want a rejection, a timeout and a success", calls.Load())
		}
	})
}

func TestUnreadSignalKeepsItsBytes(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const end = `{"unread":[{"op":"signal:x:1","value":"AP8=","bytes":true}]}`
		line, err := appproto.ParseCallLine([]byte(`{"id":1,"done":{"reply":{"reactions":[{"end":` + end + `}]}}}`))
		if err != nil {
			t.Fatal(err)
		}
		i := instanceIn(t, func(context.Context) (*appproto.Response, error) { return line.Done, nil })
		result, err := i.Advance(t.Context(), new(engine.Turn))
		if err != nil {
			t.Fatal(err)
		}
		if got := result.Reactions[0].End.Unread[0].Value; !bytes.Equal(got, wire.AppendBin(nil, []byte{0, 255})) {
			t.Errorf("the signal returns as %x; want its bytes", got)
		}
	})
}

// ProcessOf implements appproto.App. The code of a test never changes.
