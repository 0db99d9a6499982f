package main

import (
	"context"
	"maps"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

const (
	blockCount = 6
	iterations = 20
	damping    = 85 // percent

	// unit is a rank of 1. Ranks are integers, so that sums do not depend on the order of messages.
	unit = 1_000_000_000
)

// Graph maps each page to the pages that it links to. Every page needs at least one link.
type Graph map[int][]int

// Ranks maps pages to their ranks, or to contributions to them.
type Ranks map[int]int64

// Block has the pages whose number modulo blockCount is the entity's key.
type Block struct {
	Links   Graph
	Current Step
	// Inbox has the contributions to the even and the odd iteration. Two slots suffice, because no
	// block can be more than one iteration ahead of another.
	Inbox [2][]Ranks
}

// Step holds a block's ranks after an iteration or, in a message, its contributions to the next.
type Step struct {
	Iteration int
	Ranks     Ranks
}

var (
	blocks     = entity.New[Block]("block")
	start      = entity.NewMethod[Graph, struct{}](blocks, "Start")
	contribute = entity.NewMethod[Step, struct{}](blocks, "Contribute")
	progress   = entity.NewMethod[struct{}, Step](blocks, "Progress")
)

func serve(host *entity.Host) {
	start.Handle(host, func(ctx *entity.Context, b *Block, links *Graph) (*struct{}, error) {
		if b.Links != nil {
			return nil, rpc.Errorf(rpc.FailedPrecondition, "the job has already started")
		}
		b.Links = *links
		b.Current.Ranks = Ranks{}
		for page := range b.Links {
			b.Current.Ranks[page] = unit
		}
		return &struct{}{}, b.send(ctx)
	})
	// Each message is applied exactly once, so counting them is enough to synchronize the blocks.
	contribute.Handle(host, func(ctx *entity.Context, b *Block, step *Step) (*struct{}, error) {
		inbox := &b.Inbox[step.Iteration%2]
		if *inbox = append(*inbox, step.Ranks); len(*inbox) < blockCount {
			return &struct{}{}, nil
		}
		b.iterate(*inbox)
		*inbox = nil
		return &struct{}{}, b.send(ctx)
	})
	progress.Handle(host, func(_ *entity.Context, b *Block, _ *struct{}) (*Step, error) {
		return &b.Current, nil
	})
}

func (b *Block) iterate(contributions []Ranks) {
	for page := range b.Links {
		var sum int64
		for _, c := range contributions {
			sum += c[page]
		}
		b.Current.Ranks[page] = ((100-damping)*unit + damping*sum) / 100
	}
	b.Current.Iteration++
}

// send divides the rank of each page among its links, and sends one message to every block,
// including this one. The messages are committed together with the block's state.
func (b *Block) send(ctx *entity.Context) error {
	if b.Current.Iteration == iterations {
		return nil
	}
	shares := Ranks{}
	for page, links := range b.Links {
		for _, target := range links {
			shares[target] += b.Current.Ranks[page] / int64(len(links))
		}
	}
	for i, part := range byBlock(shares) {
		if _, err := contribute.Send(ctx, nil, strconv.Itoa(i), &Step{b.Current.Iteration, part}); err != nil {
			return err
		}
	}
	return nil
}

func byBlock[M ~map[int]V, V any](pages M) (parts [blockCount]M) {
	for i := range parts {
		parts[i] = M{}
	}
	for page, value := range pages {
		parts[page%blockCount][page] = value
	}
	return parts
}

// submit starts the job, which then runs without the caller.
func submit(ctx context.Context, c rpc.Caller, graph Graph) error {
	for i, part := range byBlock(graph) {
		if _, err := start.Call(ctx, c, strconv.Itoa(i), &part); err != nil {
			return err
		}
	}
	return nil
}

// await waits until a block has completed at least n iterations.
func await(ctx context.Context, c rpc.Caller, block, n int) (*Step, error) {
	for ; ; time.Sleep(20 * time.Millisecond) {
		step, err := progress.Call(ctx, c, strconv.Itoa(block), nil)
		if err != nil || step.Iteration >= n {
			return step, err
		}
	}
}

// collect waits for the final ranks of all pages.
func collect(ctx context.Context, c rpc.Caller) (Ranks, error) {
	ranks := Ranks{}
	for block := range blockCount {
		step, err := await(ctx, c, block, iterations)
		if err != nil {
			return nil, err
		}
		maps.Copy(ranks, step.Ranks)
	}
	return ranks, nil
}
