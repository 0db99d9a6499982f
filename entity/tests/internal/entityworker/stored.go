//go:build process && linux

package main

import (
	"context"
	"os"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/linearize/collections"
	"github.com/meshnode/meshnode/entity/internal/checks/linearize/transactions"
	"github.com/meshnode/meshnode/entity/tests/internal/workerstore"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture/workerflags"
)

// Log is the state of the entity that package linearize checks.
type Log struct{ IDs []uint64 }

// Entry appends ID to a log. If Child is not 0, the same transaction schedules its append: by a
// message to the log To, or if To is empty, by a timer after Delay.
type Entry struct {
	ID, Child uint64
	To        string
	Delay     time.Duration
}

// poisonStatus is the exit status of a process that has served log.Poison.
const poisonStatus = 42

var (
	storedBump = entity.NewMethod[int, int](entity.New[Counter]("counter"), "Bump")

	logs      = entity.New[Log]("log")
	appendLog = entity.NewMethod[Entry, int](logs, "Append")
	readLog   = entity.NewMethod[struct{}, Log](logs, "Read")
	poisonLog = entity.NewMethod[struct{}, struct{}](logs, "Poison")
)

func serveStored(ctx context.Context, n *node.Node, f *workerflags.Flags) error {
	db, err := workerstore.Open(ctx, n, f.Store, f.DataDir)
	if err != nil {
		return err
	}
	defer db.Close()
	host := entity.NewHost(n, entity.WithStore(db))
	collections.Serve(host)
	transactions.Serve(host)
	serveDelays(host)
	storedBump.Handle(host, add)
	appendLog.Handle(host, appendEntry)
	readLog.Handle(host, func(_ *entity.Context, l *Log, _ *struct{}) (*Log, error) { return l, nil })
	poisonLog.Handle(host, func(*entity.Context, *Log, *struct{}) (*struct{}, error) {
		os.Exit(poisonStatus)
		return nil, nil
	})
	return n.Run(ctx)
}

func appendEntry(ctx *entity.Context, l *Log, e *Entry) (_ *int, err error) {
	l.IDs = append(l.IDs, e.ID)
	switch child := (&Entry{ID: e.Child}); {
	case e.Child == 0:
	case e.To != "":
		_, err = appendLog.Send(ctx, nil, e.To, child)
	default:
		err = appendLog.SetTimer(ctx, strconv.FormatUint(e.Child, 10), entity.After(e.Delay), child)
	}
	return new(len(l.IDs)), err
}
