//go:build unix

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// growthEnv makes a worker serve rooms. Their index would add to the idle CPU that other benchmarks measure.
const growthEnv = "BENCH_GROWTH"

// pageSize is the number of rows that a room returns, and of rooms that share a topic.
const pageSize = 50

type room struct {
	Topic   string
	Padding []byte
}

// roomEdit changes a room. Its zero fields do nothing.
type roomEdit struct {
	Topic   string
	Padding int  // bytes that do not compress
	Push    int  // rows
	Read    bool // reply with the last rows
	Delete  bool
}

// copyRequest copies the room storedKey(0). Copy i gets topicOf(i % Topics).
type copyRequest struct{ First, Count, Topics int }

func topicOf(i int) string { return fmt.Sprintf("topic-%09d", i) }

var (
	rooms     = entity.New[room]("room")
	roomLines = entity.NewList[string](rooms, "lines")
	byTopic   = entity.NewIndex(rooms, "topic", 1, func(r *room) (string, bool) { return r.Topic, r.Topic != "" })
	editRoom  = entity.NewMethod[roomEdit, []string](rooms, "Edit", rpc.MethodTimeout(time.Minute))
	readRoom  = entity.NewQuery[struct{}, []string](rooms, "Read")
	copyRoom  = rpc.NewMethod[copyRequest, struct{}]("worker.CopyRoom", rpc.MethodTimeout(time.Minute))
)

func (w *storeWorker) registerRooms(n *node.Node, host *entity.Host) {
	editRoom.Handle(host, applyEdit)
	readRoom.Handle(host, lastLines)
	copyRoom.Handle(n, w.copyRoom)
}

func applyEdit(ctx *entity.Context, r *room, e *roomEdit) (*[]string, error) {
	if e.Topic != "" {
		r.Topic = e.Topic
	}
	if e.Padding > 0 {
		if r.Padding == nil {
			r.Padding = make([]byte, e.Padding)
			_, _ = rand.Read(r.Padding) // never fails
		}
		r.Padding[0]++
	}
	for range e.Push {
		if _, err := roomLines.Push(ctx, strings.Repeat("x", stateBytes)); err != nil {
			return nil, err
		}
	}
	if e.Delete {
		ctx.Delete()
	}
	if e.Read {
		return lastLines(ctx, r, nil)
	}
	return nil, nil
}

func lastLines(ctx *entity.Context, _ *room, _ *struct{}) (*[]string, error) {
	lines, err := roomLines.Last(ctx, pageSize)
	if err == nil && len(lines) != pageSize {
		err = fmt.Errorf("%s has only %d rows", ctx.Key(), len(lines))
	}
	return &lines, err
}

// copyRoom writes to the store directly, which is several times as fast as calls.
func (w *storeWorker) copyRoom(ctx context.Context, r *copyRequest) (*struct{}, error) {
	values, err := w.store.Load(ctx, []store.Read{{Entity: store.EntityID{Kind: rooms.Name(), Key: storedKey(0)}}})
	if err != nil {
		return nil, err
	}
	original, old := values[0].Record, topicOf(0)
	return w.create(ctx, rooms.Name(), r.First, r.Count, func(i int) store.Change {
		entry, topic := original.Indexes[0], topicOf(i%r.Topics)
		entry.Value = strings.Replace(entry.Value, old, topic, 1)
		state := bytes.Replace(original.State, []byte(old), []byte(topic), 1)
		return store.Change{Schema: original.Schema, State: state, Meta: original.Meta, Indexes: []store.IndexEntry{entry}}
	})
}
