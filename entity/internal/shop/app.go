package shop

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	initialStock = 25 // of each item
	cartExpiry   = 8 * time.Second
	ledgerPage   = 1000 // rows
)

// Release is a version of the application. Both numbers start at 1, and only grow.
type Release struct {
	// Number counts the deploys. From 2 on, an order has a further step.
	Number int
	// Schema is that of the wallets.
	Schema int
}

// Version returns the app version of the release's nodes.
func (r Release) Version() string { return fmt.Sprint("v", r.Number) }

type wallet struct {
	// Funds is the balance times the schema, so a conversion that is skipped or repeated changes the balance.
	Funds int `json:"funds"`
	Goods int `json:"goods"` // how many items the user has bought
}

type item struct {
	Sold    int `json:"sold"`
	Revenue int `json:"revenue"`
}

// entry is a row of a ledger.
type entry struct {
	ID     uint64 `json:"id"`
	Amount int    `json:"amount"`
	At     int64  `json:"at"`     // when its handler ran, in Unix milliseconds
	Schema int    `json:"schema"` // of that handler's release
}

// request is the request of all methods. ID is that of the entry in the called wallet, and the entries that follow
// from it take the next ids.
type request struct {
	ID      uint64   `json:"id"`
	Amount  int      `json:"amount"`
	Count   int      `json:"count"`    // of items; negative for a refund
	To      string   `json:"to"`       // the other wallet, or the item
	Wallets []string `json:"wallets"`  // the recipients of a gift, or the buyers
	DelayMs int      `json:"delay_ms"` // of the messages, the timer or the shipment
}

func (r *request) delay() time.Duration { return time.Duration(r.DelayMs) * time.Millisecond }

type view struct {
	Viewer  string `json:"viewer"`
	Entries int    `json:"entries"`
	Balance int    `json:"balance"`
}

// inventory compares an item with its buyers' wallets.
type inventory struct {
	Sold    int `json:"sold"`
	Revenue int `json:"revenue"`
	Held    int `json:"held"`
}

type none = struct{}

// api declares the application. A wallet's methods return the new length of its ledger.
type api struct {
	wallets entity.Kind[wallet]
	items   entity.Kind[item]
	carts   entity.Kind[int]
	orders  workflow.Workflow[request, string]

	ledger    entity.List[entry]
	byBalance entity.Index[float64]

	pay, give, save, order, buy, credit entity.Method[wallet, request, int]

	authorize      entity.Query[wallet, entity.Access, bool]
	view           entity.Query[wallet, none, view]
	balance, goods entity.Query[wallet, none, int]
	entries        entity.Query[wallet, int64, []entry]

	sell      entity.Method[item, request, none]
	inventory entity.Query[item, request, inventory]

	add  entity.Method[int, none, int]
	size entity.Query[int, none, int]
}

func newAPI(schema int) *api {
	wallets := entity.New[wallet]("wallet", entity.Schema(uint32(schema), func(from uint32, state []byte) (*wallet, error) {
		var w wallet
		err := rpc.Decode(state, &w)
		w.Funds = w.Funds / int(from) * schema
		return &w, err
	}))
	items := entity.New[item]("item")
	carts := entity.New[int]("cart", entity.Expire(cartExpiry))
	return &api{
		wallets:   wallets,
		items:     items,
		carts:     carts,
		orders:    workflow.New[request, string]("order"),
		ledger:    entity.NewList[entry](wallets, "ledger"),
		byBalance: entity.NewIndex(wallets, "balance", 1, func(w *wallet) (float64, bool) { return float64(w.Funds / schema), true }),
		pay:       entity.NewMethod[request, int](wallets, "Pay", entity.Participants(wallets, "To")),
		give:      entity.NewMethod[request, int](wallets, "Give"),
		save:      entity.NewMethod[request, int](wallets, "Save"),
		order:     entity.NewMethod[request, int](wallets, "Order"),
		buy:       entity.NewMethod[request, int](wallets, "Buy", entity.Participants(items, "To"), entity.Internal()),
		credit:    entity.NewMethod[request, int](wallets, "Credit", entity.Internal()),
		authorize: entity.NewQuery[entity.Access, bool](wallets, "Authorize"),
		view:      entity.NewQuery[none, view](wallets, "View"),
		balance:   entity.NewQuery[none, int](wallets, "Balance"),
		goods:     entity.NewQuery[none, int](wallets, "Goods"),
		entries:   entity.NewQuery[int64, []entry](wallets, "Entries"),
		sell:      entity.NewMethod[request, none](items, "Sell", entity.Internal()),
		inventory: entity.NewQuery[request, inventory](items, "Inventory", entity.Participants(wallets, "Wallets")),
		add:       entity.NewMethod[none, int](carts, "Add"),
		size:      entity.NewQuery[none, int](carts, "Size"),
	}
}

// Policy returns the rule that each node needs. It names Credit, which users must not reach even so.
func Policy() node.Rule {
	return node.Rule{Users: true, Keys: []string{"{tenant}/*"}, Methods: []string{
		"wallet.Pay", "wallet.Give", "wallet.Save", "wallet.Order", "wallet.Credit", "wallet.View", "wallet.Balance",
		"wallet.FindStates", "item.Inventory", "cart.Add", "cart.Size",
	}}
}

// App is the application in one process.
type App struct {
	Release Release
	// Compute is called for each entry, and takes the time of a handler's work.
	Compute func()
	// Perform is Shop.Perform.
	Perform func(Effect) int64
}

// Serve registers the handlers.
func (app App) Serve(n *node.Node, host *entity.Host) {
	h := &handlers{App: app, api: newAPI(app.Release.Schema), node: n}
	h.serveWalletMethods(host)
	h.serveWalletQueries(host)
	h.serveItems(host)
	h.serveOrders(host)
	h.add.Handle(host, func(_ *entity.Context, size *int, _ *none) (*int, error) {
		*size++
		return size, nil
	})
	h.size.Handle(host, func(_ *entity.Context, size *int, _ *none) (*int, error) { return size, nil })
}

type handlers struct {
	App
	*api
	node *node.Node
}

// addEntry changes a wallet's balance, and returns the new length of its ledger.
func (h *handlers) addEntry(ctx *entity.Context, w *wallet, id uint64, amount int) (*int, error) {
	e := entry{ID: id, Amount: amount, At: time.Now().UnixMilli(), Schema: h.Release.Schema}
	h.Compute()
	w.Funds += amount * h.Release.Schema
	index, err := h.ledger.Push(ctx, e)
	return new(int(index) + 1), err
}

func (h *handlers) serveWalletMethods(host *entity.Host) {
	h.credit.Handle(host, func(ctx *entity.Context, w *wallet, r *request) (*int, error) {
		return h.addEntry(ctx, w, r.ID, r.Amount)
	})
	h.pay.Handle(host, func(ctx *entity.Context, w *wallet, r *request) (*int, error) {
		if _, err := h.credit.Call(ctx, nil, r.To, &request{ID: r.ID + 1, Amount: r.Amount}); err != nil {
			return nil, err
		}
		return h.addEntry(ctx, w, r.ID, -r.Amount)
	})
	h.give.Handle(host, func(ctx *entity.Context, w *wallet, r *request) (*int, error) {
		for i, to := range r.Wallets {
			if _, err := h.credit.Send(ctx, h.node, to, &request{ID: r.ID + 1 + uint64(i), Amount: r.Amount}, rpc.After(r.delay())); err != nil {
				return nil, err
			}
		}
		return h.addEntry(ctx, w, r.ID, -r.Amount*len(r.Wallets))
	})
	h.save.Handle(host, func(ctx *entity.Context, w *wallet, r *request) (*int, error) {
		if err := h.credit.SetTimer(ctx, fmt.Sprint("savings-", r.ID), entity.After(r.delay()), &request{ID: r.ID + 1, Amount: r.Amount}); err != nil {
			return nil, err
		}
		return h.addEntry(ctx, w, r.ID, -r.Amount)
	})
	h.order.Handle(host, func(ctx *entity.Context, w *wallet, r *request) (*int, error) {
		if err := h.orders.Start(ctx, h.node, runID(ctx.Key(), r.ID), *r); err != nil {
			return nil, err
		}
		return h.addEntry(ctx, w, r.ID, 0)
	})
	h.buy.Handle(host, func(ctx *entity.Context, w *wallet, r *request) (*int, error) {
		w.Goods += r.Count
		length, err := h.addEntry(ctx, w, r.ID, -r.Amount*r.Count)
		if err == nil {
			_, err = h.sell.Call(ctx, nil, r.To, r) // If the item is sold out, the entry must be rolled back.
		}
		return length, err
	})
}

func (h *handlers) serveWalletQueries(host *entity.Host) {
	h.authorize.Handle(host, func(ctx *entity.Context, _ *wallet, a *entity.Access) (*bool, error) {
		spends := slices.Contains([]string{"Pay", "Give", "Save", "Order"}, a.Method)
		return new(!spends || ctx.Caller().Name == ctx.Key()), nil
	})
	h.view.Handle(host, func(ctx *entity.Context, w *wallet, _ *none) (*view, error) {
		length, err := h.ledger.Length(ctx)
		return &view{Viewer: ctx.Caller().Name, Entries: int(length), Balance: w.Funds / h.Release.Schema}, err
	})
	h.balance.Handle(host, func(_ *entity.Context, w *wallet, _ *none) (*int, error) {
		return new(w.Funds / h.Release.Schema), nil
	})
	h.goods.Handle(host, func(_ *entity.Context, w *wallet, _ *none) (*int, error) { return &w.Goods, nil })
	h.entries.Handle(host, func(ctx *entity.Context, _ *wallet, from *int64) (*[]entry, error) {
		rows, err := h.ledger.Range(ctx, *from, *from+ledgerPage)
		var page []entry
		for _, row := range rows {
			page = append(page, row.Value)
		}
		return &page, err
	})
}

func (h *handlers) serveItems(host *entity.Host) {
	h.sell.Handle(host, func(_ *entity.Context, it *item, r *request) (*none, error) {
		it.Sold += r.Count
		it.Revenue += r.Count * r.Amount
		if it.Sold > initialStock {
			return nil, rpc.Errorf(rpc.FailedPrecondition, soldOut)
		}
		return nil, nil
	})
	h.inventory.Handle(host, func(ctx *entity.Context, it *item, r *request) (*inventory, error) {
		total := &inventory{Sold: it.Sold, Revenue: it.Revenue}
		for _, buyer := range r.Wallets {
			goods, err := h.goods.Call(ctx, nil, buyer, nil)
			if err != nil {
				return nil, err
			}
			total.Held += *goods
		}
		return total, nil
	})
}
