package main

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

// All times are event times: seconds since the start of the stream.
const (
	windowSize      = 60
	allowedLateness = 30
)

// Counter has the open windows of one key.
type Counter struct {
	Open      map[int64]int // counts by the start of the window
	Watermark int64         // windows that end at or before it are closed
	Totals    Totals
}

// Totals counts the closed windows of a key, and the events that arrived after their window closed.
type Totals struct{ Closed, TooLate int }

type Window struct {
	Start int64
	Count int
}

var (
	counters = entity.New[Counter]("counter")
	ingest   = entity.NewMethod[[]int64, Totals](counters, "Ingest")
	flush    = entity.NewMethod[struct{}, Totals](counters, "Flush")

	// A report is the next stage of the pipeline. It receives the closed windows of one key.
	reports = entity.New[[]Window]("report")
	record  = entity.NewMethod[Window, struct{}](reports, "Record")
	list    = entity.NewMethod[struct{}, []Window](reports, "List")
)

func serve(host *entity.Host) {
	ingest.Handle(host, func(ctx *entity.Context, c *Counter, times *[]int64) (*Totals, error) {
		for _, at := range *times {
			c.add(at)
		}
		return &c.Totals, c.emitClosed(ctx)
	})
	flush.Handle(host, func(ctx *entity.Context, c *Counter, _ *struct{}) (*Totals, error) {
		c.Watermark = math.MaxInt64
		return &c.Totals, c.emitClosed(ctx)
	})
	record.Handle(host, func(_ *entity.Context, report *[]Window, w *Window) (*struct{}, error) {
		*report = append(*report, *w)
		slices.SortFunc(*report, func(a, b Window) int { return cmp.Compare(a.Start, b.Start) })
		return &struct{}{}, nil
	})
	list.Handle(host, func(_ *entity.Context, report *[]Window, _ *struct{}) (*[]Window, error) {
		return report, nil
	})
}

func (c *Counter) add(at int64) {
	start := at - at%windowSize
	if start+windowSize <= c.Watermark {
		c.Totals.TooLate++
		return
	}
	if c.Open == nil {
		c.Open = map[int64]int{}
	}
	c.Open[start]++
	c.Watermark = max(c.Watermark, at-allowedLateness)
}

// emitClosed moves the closed windows to the report. The message and the deletion commit together,
// so a crash can neither lose a window nor emit it twice.
func (c *Counter) emitClosed(ctx *entity.Context) error {
	for start, count := range c.Open {
		if start+windowSize > c.Watermark {
			continue
		}
		if _, err := record.Send(ctx, nil, ctx.Key(), &Window{start, count}); err != nil {
			return err
		}
		delete(c.Open, start)
		c.Totals.Closed++
	}
	return nil
}

// Batch is a part of the input: the times of some events of one key, in order of arrival.
type Batch struct {
	Offset int // the position in the input
	Key    string
	Times  []int64
}

// produce sends batches in order. The offset is the idempotency key, so a producer that restarts may
// send a batch again.
func produce(ctx context.Context, c rpc.Caller, batches []Batch) error {
	for _, b := range batches {
		if _, err := ingest.Call(ctx, c, b.Key, &b.Times, rpc.IdempotencyKey(strconv.Itoa(b.Offset))); err != nil {
			return err
		}
	}
	return nil
}

// finish closes the remaining windows of a key, and waits until its report has all of them.
func finish(ctx context.Context, c rpc.Caller, key string) (windows []Window, tooLate int, err error) {
	totals, err := flush.Call(ctx, c, key, nil)
	if err != nil {
		return nil, 0, err
	}
	for ; ; time.Sleep(50 * time.Millisecond) {
		report, err := list.Call(ctx, c, key, nil)
		if err != nil {
			return nil, 0, err
		}
		if len(*report) >= totals.Closed {
			return *report, totals.TooLate, nil
		}
	}
}
