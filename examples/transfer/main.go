// Command transfer moves money between accounts that are spread over the mesh. It uses durable
// calls, so an accepted transfer is applied exactly once, despite crashes.
//
//	go run ./examples/transfer -data /tmp/bank -nodes 3
//	go run ./examples/transfer/check /tmp/bank
//
// Or run each node in its own process, so that you can kill and restart it at any time:
//
//	go run ./examples/transfer -data /tmp/bank -name a -bind 127.0.0.1:7301 -join 127.0.0.1:7301
//	go run ./examples/transfer -data /tmp/bank -name b -bind 127.0.0.1:7302 -join 127.0.0.1:7301
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/examples/transfer/bank"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
)

var names = []string{"alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi"}

const opening = 100 // amount in each new account

// options holds the flags.
type options struct {
	data             string
	nodes, transfers int
	cfg              node.Config // of each node; Name is set only for a single node in its own process
	join             string
}

func main() {
	var o options
	flag.StringVar(&o.data, "data", "", "parent directory of the nodes' data directories")
	flag.IntVar(&o.nodes, "nodes", 3, "nodes in this process")
	flag.IntVar(&o.transfers, "transfers", 20, "how many transfers each node makes")
	flag.StringVar(&o.cfg.Name, "name", "", "run a single node with this name until interrupted")
	flag.StringVar(&o.cfg.Bind, "bind", node.DefaultBind, "ip:port to listen on, with -name")
	flag.StringVar(&o.join, "join", "", "ip:port of the seed node, with -name")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if o.data == "" {
		log.Fatal("usage: transfer -data DIR [-nodes N | -name NAME [-bind IP:PORT] -join IP:PORT] [-transfers N]")
	}
	if err := o.run(ctx); err != nil {
		log.Fatal(err)
	}
}

func (o *options) run(ctx context.Context) (err error) {
	var members []*member
	defer func() { // one after the other, so that each node can hand over its accounts
		for _, t := range members {
			if serr := t.stop(); err == nil {
				err = serr
			}
		}
	}()
	configs := []node.Config{o.cfg}
	if o.cfg.Name == "" {
		configs = slices.Repeat(configs, o.nodes)
	} else if o.join != "" {
		configs[0].Seeds = []string{o.join}
	}
	for i, cfg := range configs {
		if o.cfg.Name == "" {
			cfg.Name = fmt.Sprintf("node-%d", i+1)
		}
		if i > 0 {
			cfg.Seeds = []string{members[0].n.Addr().String()}
		}
		t, err := start(ctx, cfg, o.data)
		if err != nil {
			return err
		}
		members = append(members, t)
	}
	if err := openAll(ctx, members[0]); err != nil {
		return err
	}
	var all sync.WaitGroup
	for _, t := range members {
		all.Go(func() { t.transfers(ctx, o.transfers) })
	}
	all.Wait()
	if o.cfg.Name != "" {
		<-ctx.Done()
		return nil
	}
	return total(ctx, members)
}

// member is a node that stores accounts and also makes transfers as a client.
type member struct {
	n        *node.Node
	box      *outbox.Box
	receipts *bank.Receipts
}

// start starts a node on its directory, which holds its accounts and unfinished calls.
func start(ctx context.Context, cfg node.Config, data string) (*member, error) {
	n, err := node.New(cfg)
	if err != nil {
		return nil, err
	}
	t := &member{n: n}
	if t.box, err = outbox.Open(filepath.Join(data, cfg.Name), outbox.Config{}); err != nil {
		return nil, err
	}
	if t.receipts, err = bank.OpenReceipts(filepath.Join(data, cfg.Name+".receipts")); err != nil {
		return nil, err
	}
	bank.Serve(t.box, n)
	if err := t.box.Start(n); err != nil {
		return nil, err
	}
	return t, n.Start(ctx)
}

func (t *member) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if err := t.n.Stop(ctx); err != nil {
		return err
	}
	if err := t.box.Close(); err != nil {
		return err
	}
	return t.receipts.Close()
}

// openAll opens the accounts. Accounts that already exist do not change.
func openAll(ctx context.Context, t *member) error {
	for _, name := range names {
		id, err := bank.OpenAccount(ctx, t.box, name, opening)
		if err != nil {
			return err
		}
		if err := t.receipts.Add(bank.Receipt{Kind: bank.Opened, ID: id, From: name, Amount: opening}); err != nil {
			return err
		}
		reply, err := bank.Open.Await(ctx, t.box, id)
		if err != nil {
			return err
		}
		fmt.Printf("%s is open with %d\n", name, reply.Balance)
	}
	return nil
}

// transfers makes up to count transfers between rotating pairs of accounts, and prints the results.
func (t *member) transfers(ctx context.Context, count int) {
	began := time.Now().UnixMilli()
	for i := range count {
		from := i % len(names)
		m := bank.MoveRequest{
			ID:   fmt.Sprintf("%s-%d-%d", t.n.Name(), began, i),
			From: names[from], To: names[(from+1+i/len(names))%len(names)], Amount: int64(10 + i*i%50),
		}
		if m.From == m.To {
			continue
		}
		if err := t.transfer(ctx, m); err != nil {
			fmt.Printf("%s: %v: %v\n", m.ID, &m, err)
		}
	}
}

func (t *member) transfer(ctx context.Context, m bank.MoveRequest) error {
	if err := bank.Transfer(ctx, t.box, m); err != nil {
		return err
	}
	// From here on the transfer will be made or refused, even if this process is killed.
	if err := t.receipts.Add(bank.Receipt{Kind: bank.Debited, ID: m.ID, From: m.From, To: m.To, Amount: m.Amount}); err != nil {
		return err
	}
	reply, err := bank.Debit.Await(ctx, t.box, m.ID)
	switch {
	case errors.Is(err, rpc.FailedPrecondition):
		return errors.Join(err, t.receipts.Add(bank.Receipt{Kind: bank.Refused, ID: m.ID, From: m.From}))
	case err != nil:
		return err
	}
	fmt.Printf("%s: %v: %s has %d left\n", m.ID, &m, m.From, reply.Balance)
	return nil
}

// total waits until no money is in transit, and prints the sum of all balances.
func total(ctx context.Context, members []*member) error {
	want := int64(opening * len(names))
	for ctx.Err() == nil {
		var sum int64
		for _, name := range names {
			reply, err := bank.Balance.Call(ctx, members[0].n, &bank.BalanceRequest{Account: name}, rpc.Key(name))
			if err != nil {
				return err
			}
			sum += reply.Balance
		}
		if sum == want {
			fmt.Printf("%d in all, as there was at the beginning\n", sum)
			return nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
