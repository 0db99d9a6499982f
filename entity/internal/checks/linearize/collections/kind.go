// Package collections checks that calls which use lists, maps and an index are linearizable. The simulator's
// tests and those with real processes share its entities, its workload and its model.
//
// A request is a short random program. Entities form small groups, and a find covers one group, so each
// group is checked on its own. To keep that search small, a write also adds its id to the entity's journal,
// and a deletion sends the journal to an archive. The archive then tells which writes were applied, and in
// which order, including those whose outcome the caller never learned.
package collections

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

// request is a program for one entity. Its reply lists the results of its steps.
type request struct {
	ID     uint64 // of a write, and the value of its rows; 0 for a read
	Steps  []step
	Pause  time.Duration // before each step, so that other calls can overtake it
	Fail   bool          // after the steps, with the reply in the error
	Delete bool          // the entity, after the steps
}

// step is an operation with the arguments for any operation.
type step struct {
	Op    string
	Key   string // of a row, or a tag
	N     int64  // an index, or a number of rows
	Range entity.Range
}

type (
	state   struct{ Tag string } // empty, or the group and a key
	journal struct{ IDs []uint64 }
)

// failureMark encloses the reply in the error of a request with Fail.
const failureMark = "|"

var (
	kind   = entity.New[state]("collections")
	method = entity.NewMethod[request, string](kind, "Method")
	query  = entity.NewQuery[request, string](kind, "Query")
	list   = entity.NewList[uint64](kind, "list")
	table  = entity.NewMap[uint64](kind, "map")
	byTag  = entity.NewIndex(kind, "tag", 1, func(s *state) (string, bool) { return s.Tag, s.Tag != "" })

	// An entity uses one of these. With the list, a write may read no row. With the map, it may change only rows.
	journalList = entity.NewList[uint64](kind, "journal list")
	journalMap  = entity.NewMap[[]uint64](kind, "journal map")

	archives      = entity.New[journal]("archive")
	extendArchive = entity.NewMethod[journal, struct{}](archives, "Extend")
	readArchive   = entity.NewQuery[struct{}, journal](archives, "Read")
)

// Serve registers the entities that a Workload calls.
func Serve(host *entity.Host) {
	method.Handle(host, handle)
	query.Handle(host, handle)
	extendArchive.Handle(host, func(_ *entity.Context, all, next *journal) (*struct{}, error) {
		all.IDs = append(all.IDs, next.IDs...)
		return nil, nil
	})
	readArchive.Handle(host, func(_ *entity.Context, all *journal, _ *struct{}) (*journal, error) { return all, nil })
}

func handle(ctx *entity.Context, s *state, req *request) (*string, error) {
	var results []any
	for _, step := range req.Steps {
		time.Sleep(req.Pause)
		result, err := step.execute(ctx, s, req.ID)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	if req.ID != 0 {
		if err := writeJournal(ctx, req); err != nil {
			return nil, err
		}
	}
	if req.Delete {
		ctx.Delete()
	}
	if req.Fail {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%s%v%[1]s", failureMark, results)
	}
	return new(fmt.Sprint(results)), nil
}

func writeJournal(ctx *entity.Context, req *request) (err error) {
	var ids []uint64
	if strings.HasSuffix(ctx.Key(), "/0") {
		if ids, _, err = journalMap.Get(ctx, "ids"); err == nil {
			ids = append(ids, req.ID)
			err = journalMap.Set(ctx, "ids", ids)
		}
	} else if _, err = journalList.Push(ctx, req.ID); err == nil && req.Delete {
		ids, err = journalList.Last(ctx, allRows)
	}
	if err == nil && req.Delete {
		_, err = extendArchive.Send(ctx, nil, ctx.Key(), &journal{ids})
	}
	return err
}

// execute is the counterpart of contents.execute.
func (s step) execute(ctx *entity.Context, st *state, id uint64) (any, error) {
	switch s.Op {
	case "tag":
		return strings.TrimPrefix(st.Tag, path.Dir(ctx.Key())+"/"), nil
	case "get":
		value, ok, err := table.Get(ctx, s.Key)
		return []any{value, ok}, err
	case "range":
		return table.Range(ctx, s.Range)
	case "at":
		value, ok, err := list.Get(ctx, s.N)
		return []any{value, ok}, err
	case "slice":
		return list.Range(ctx, s.N, 2*s.N)
	case "last":
		return list.Last(ctx, int(s.N))
	case "length":
		return list.Length(ctx)
	case "set tag":
		st.Tag = path.Dir(ctx.Key()) + "/" + s.Key
		return nil, nil
	case "clear tag":
		st.Tag = ""
		return nil, nil
	case "set":
		return nil, table.Set(ctx, s.Key, id)
	case "delete":
		return nil, table.Delete(ctx, s.Key)
	case "clear map":
		return nil, table.Clear(ctx)
	case "push":
		return list.Push(ctx, id)
	case "trim":
		return nil, list.Trim(ctx, s.N)
	case "clear list":
		return nil, list.Clear(ctx)
	}
	return nil, errors.New("unknown operation " + s.Op)
}
