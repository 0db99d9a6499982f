package collections

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/linearize"
)

// contents is the model of an entity. The zero value is a new one.
type contents struct {
	tag   string
	table map[string]uint64
	list  []entity.Row[int64, uint64]
	next  int64 // the index of the next push
}

// run returns the reply to req, and the contents if it commits. It does not modify c.
func (c contents) run(req *request) (string, contents) {
	table := map[string]uint64{}
	maps.Copy(table, c.table)
	c.table = table
	c.list = slices.Clip(c.list)
	var results []any
	for _, s := range req.Steps {
		results = append(results, c.execute(s, req.ID))
	}
	if req.Delete {
		c = contents{}
	}
	return fmt.Sprint(results), c
}

func (c *contents) execute(s step, id uint64) any {
	last := c.list[max(len(c.list)-int(s.N), 0):]
	switch s.Op {
	case "tag":
		return c.tag
	case "get":
		return []any{c.table[s.Key], c.table[s.Key] != 0}
	case "range":
		return c.selectRows(s.Range)
	case "at":
		if rows := c.slice(s.N, s.N+1); len(rows) > 0 {
			return []any{rows[0].Value, true}
		}
		return []any{0, false}
	case "slice":
		return c.slice(s.N, 2*s.N)
	case "last":
		var values []uint64
		for _, row := range last {
			values = append(values, row.Value)
		}
		return values
	case "length":
		return len(c.list)
	case "set tag":
		c.tag = s.Key
	case "clear tag":
		c.tag = ""
	case "set":
		c.table[s.Key] = id
	case "delete":
		delete(c.table, s.Key)
	case "clear map":
		clear(c.table)
	case "push":
		c.list = append(c.list, entity.Row[int64, uint64]{Key: c.next, Value: id})
		c.next++
		return c.next - 1
	case "trim":
		c.list = last
	case "clear list":
		c.list, c.next = nil, 0
	}
	return nil
}

func (c *contents) slice(from, to int64) []entity.Row[int64, uint64] {
	return slices.DeleteFunc(slices.Clone(c.list), func(r entity.Row[int64, uint64]) bool { return r.Key < from || r.Key >= to })
}

func (c *contents) selectRows(r entity.Range) (rows []entity.Row[string, uint64]) {
	for _, key := range slices.Sorted(maps.Keys(c.table)) {
		follows := r.After == "" || r.Reverse && key < r.After || !r.Reverse && key > r.After
		if follows && strings.HasPrefix(key, r.Prefix) && key >= r.From && (r.To == "" || key < r.To) {
			rows = append(rows, entity.Row[string, uint64]{Key: key, Value: c.table[key]})
		}
	}
	return page(rows, r.Reverse, r.Limit)
}

func page[T any](sorted []T, reverse bool, limit int) []T {
	if reverse {
		slices.Reverse(sorted)
	}
	return sorted[:min(len(sorted), cmp.Or(limit, allRows))]
}

// positions counts the applied writes of each entity in a group.
type positions [groupSize]int

// model is the sequential specification of a group.
type model struct {
	*group
	versions [groupSize][]contents // of each entity, by the number of its applied writes
	position map[*operation]int    // of each applied write: the number of earlier ones to its entity
}

// reply returns the correct reply to op.
func (m *model) reply(at positions, op *operation) string {
	if op.Type != find {
		reply, _ := m.versions[op.Entity][at[op.Entity]].run(&op.Request)
		return reply
	}
	var found []entity.Row[string, string]
	for i, n := range at {
		if tag := m.versions[i][n].tag; tag != "" && strings.HasPrefix(m.prefix+tag, op.Filter.Prefix) {
			found = append(found, entity.Row[string, string]{Key: m.key(i), Value: m.prefix + tag})
		}
	}
	slices.SortStableFunc(found, func(a, b entity.Row[string, string]) int { return cmp.Compare(a.Value, b.Value) })
	return fmt.Sprint(page(found, op.Filter.Reverse, op.Filter.Limit), false)
}

// replay applies the writes in the order of the journals, and checks their replies.
func (m *model) replay() error {
	for i, ids := range m.journals {
		m.versions[i] = []contents{{}}
		for n, id := range ids {
			j := slices.IndexFunc(m.ops, func(op *operation) bool { return op.Request.ID == id && op.Entity == i })
			if j < 0 || m.ops[j].Type != write || m.ops[j].Outcome == linearize.Rejected {
				return fmt.Errorf("write %d to %s was applied, but has failed or was never made", id, m.key(i))
			}
			op := m.ops[j]
			if _, doubled := m.position[op]; doubled {
				return fmt.Errorf("applied twice: %+v", *op)
			}
			reply, next := m.versions[i][n].run(&op.Request)
			if op.Outcome == linearize.Acked && op.Reply != reply {
				return fmt.Errorf("want the reply %s from %+v to %+v", reply, m.versions[i][n], *op)
			}
			m.position[op] = n
			m.versions[i] = append(m.versions[i], next)
		}
	}
	return nil
}

func (m *model) step(before, input, _ any) (bool, any) {
	at := before.(positions)
	op := input.(*operation)
	if op.Type != write {
		return op.Reply == m.reply(at, op), at
	}
	ok := m.position[op] == at[op.Entity]
	at[op.Entity]++
	return ok, at
}

// check returns an error unless it finds a linearization in which the writes have the order of the journals.
func (g *group) check() error {
	m := &model{group: g, position: map[*operation]int{}}
	if err := m.replay(); err != nil {
		return err
	}
	var history []porcupine.Operation
	for _, op := range g.ops {
		_, applied := m.position[op]
		if op.Type == write && op.Outcome == linearize.Acked && !applied {
			return fmt.Errorf("lost: %+v", *op)
		}
		if applied || op.Outcome == linearize.Acked {
			history = append(history, porcupine.Operation{Input: op, Call: op.Call, Return: op.Return})
		}
	}
	result, info := porcupine.CheckOperationsVerbose(porcupine.Model{Init: func() any { return positions{} }, Step: m.step}, history, time.Minute)
	if result != porcupine.Ok {
		return fmt.Errorf("porcupine's result for %d operations is %s%s", len(history), result, m.explain(history, info))
	}
	return nil
}

// explain describes the first operation that the longest partial linearization lacks.
func (m *model) explain(history []porcupine.Operation, info porcupine.LinearizationInfo) string {
	longest := slices.MaxFunc(append(slices.Concat(info.PartialLinearizations()...), nil), func(a, b []int) int { return len(a) - len(b) })
	var at any = positions{}
	for _, i := range longest {
		_, at = m.step(at, history[i].Input, nil)
	}
	for i := range history {
		if op := history[i].Input.(*operation); op.Outcome == linearize.Acked && !slices.Contains(longest, i) {
			return fmt.Sprintf("; after %v writes, want the reply %s to %+v", at, m.reply(at.(positions), op), *op)
		}
	}
	return ""
}
