//go:build process && long && unix

package mongodb

import (
	"path"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/internal/checks/outagetest"
	"github.com/meshnode/meshnode/entity/store"
)

func TestGoodputReturnsAfterOutage(t *testing.T) {
	set := mongotest.ReplicaSet(t, 1)
	server := set.Members[0]
	outagetest.RunDatabase(t, outagetest.Database{
		Addr: server.Addr,
		Open: func(t *testing.T, addr string) store.Store {
			s := attach(t, Open, "mongodb://"+addr+"/?directConnection=true", path.Base(t.Name()))
			wantError(t, s.Init(t.Context()), nil)
			return s
		},
		Freeze: func() func() {
			wantError(t, server.Process.Signal(syscall.SIGSTOP), nil)
			return func() { wantError(t, server.Process.Signal(syscall.SIGCONT), nil) }
		},
		Stop: server.Kill,
		Start: func() {
			server.Start()
			set.Primary()
		},
	})
}
