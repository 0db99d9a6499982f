//go:build unix

package main

import (
	"context"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type payment struct {
	To     string
	Amount int64
}

var (
	wallets     = entity.New[int64]("wallet") // the state is the balance
	deposit     = entity.NewMethod[int64, struct{}](wallets, "Deposit")
	transfer    = entity.NewMethod[payment, struct{}](wallets, "Transfer", entity.Participants(wallets, "To"))
	showBalance = entity.NewQuery[struct{}, int64](wallets, "Balance")

	getMetrics = rpc.NewMethod[struct{}, string]("worker.Metrics")
)

func registerWallets(n *node.Node, host *entity.Host) {
	deposit.Handle(host, func(_ *entity.Context, balance, amount *int64) (*struct{}, error) {
		*balance += *amount
		return nil, nil
	})
	transfer.Handle(host, func(ctx *entity.Context, balance *int64, p *payment) (*struct{}, error) {
		if *balance < p.Amount {
			return nil, rpc.Errorf(rpc.FailedPrecondition, "insufficient funds")
		}
		*balance -= p.Amount
		return deposit.Call(ctx, nil, p.To, &p.Amount)
	})
	showBalance.Handle(host, func(_ *entity.Context, balance *int64, _ *struct{}) (*int64, error) { return balance, nil })
	getMetrics.Handle(n, func(context.Context, *struct{}) (*string, error) {
		var text strings.Builder
		err := n.WriteMetrics(&text)
		return new(text.String()), err
	})
}

// metrics returns the sum of each series over the workers.
func (c *storeCluster) metrics(ctx context.Context) map[string]float64 {
	sums := map[string]float64{}
	for _, name := range c.workers {
		text, err := getMetrics.Call(ctx, c.n, nil, rpc.Peer(name))
		c.check(err)
		for line := range strings.SplitSeq(*text, "\n") {
			series, number, _ := strings.Cut(line, " ")
			if value, err := strconv.ParseFloat(number, 64); err == nil {
				sums[series] += value
			}
		}
	}
	return sums
}
