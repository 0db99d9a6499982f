package entity_test

import (
	"cmp"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// #region recipe
type Wallet struct {
	Roles   map[string]string // "invited" or "member", by user
	Balance int
}

type WalletPayment struct {
	To     string
	Amount int
}

type none = struct{}

var (
	wallets       = entity.New[Wallet]("wallet")
	walletOpen    = entity.NewMethod[none, none](wallets, "Open")
	walletInvite  = entity.NewMethod[string, none](wallets, "Invite")
	walletJoin    = entity.NewMethod[none, none](wallets, "Join")
	walletDeposit = entity.NewMethod[int, none](wallets, "Deposit", entity.Internal()) // it would create money
	walletPay     = entity.NewMethod[WalletPayment, none](wallets, "Pay", entity.Participants(wallets, "To"))
	walletAccess  = entity.NewQuery[entity.Access, bool](wallets, "Authorize")
)

func serveWallets(host *entity.Host) {
	walletAccess.Handle(host, func(ctx *entity.Context, w *Wallet, a *entity.Access) (*bool, error) {
		role := w.Roles[ctx.Caller().Name]
		switch a.Method {
		case "Open": // anyone may create one
			return new(!a.Exists), nil
		case "Join":
			return new(role == "invited"), nil
		case "Deposit": // anyone may pay into it
			return new(a.Exists && a.Via == "wallet.Pay"), nil
		}
		return new(role == "member"), nil
	})
	walletOpen.Handle(host, func(ctx *entity.Context, w *Wallet, _ *none) (*none, error) {
		w.Roles = map[string]string{ctx.Caller().Name: "member"}
		return nil, nil
	})
	walletInvite.Handle(host, func(_ *entity.Context, w *Wallet, name *string) (*none, error) {
		w.Roles[*name] = cmp.Or(w.Roles[*name], "invited")
		return nil, nil
	})
	walletJoin.Handle(host, func(ctx *entity.Context, w *Wallet, _ *none) (*none, error) {
		w.Roles[ctx.Caller().Name] = "member"
		return nil, nil
	})
	walletDeposit.Handle(host, func(_ *entity.Context, w *Wallet, amount *int) (*none, error) {
		w.Balance += *amount
		return nil, nil
	})
	walletPay.Handle(host, func(ctx *entity.Context, w *Wallet, p *WalletPayment) (*none, error) {
		if p.Amount <= 0 || p.Amount > w.Balance {
			return nil, rpc.Errorf(rpc.InvalidArgument, "want a positive amount within the balance")
		}
		w.Balance -= p.Amount
		return walletDeposit.Call(ctx, nil, p.To, &p.Amount)
	})
}

// #endregion recipe

func TestUsersOpenJoinAndPayWallets(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.extra = func(*node.Node) { serveWallets(h.host) }
		n := h.start("a")
		ctx := t.Context()
		as := func(name string) rpc.CallOption { return rpc.OnBehalf(rpc.Identity{Name: name, Role: rpc.RoleUser}) }
		pay := func(user, from, to string, amount int) error {
			return errOf(walletPay.Call(ctx, n, from, &WalletPayment{to, amount}, as(user)))
		}
		rule := node.Rule{Users: true, Methods: []string{"wallet.Open", "wallet.Invite", "wallet.Join", "wallet.Pay", "wallet.Deposit"}, Keys: []string{"*"}}
		for i, step := range []struct {
			got  error
			want rpc.Code
		}{
			{n.SetPolicy(rule), rpc.OK},
			{errOf(walletOpen.Call(ctx, n, "a", nil, as("alice"))), rpc.OK},
			{errOf(walletOpen.Call(ctx, n, "b", nil, as("bob"))), rpc.OK},
			{errOf(walletDeposit.Call(ctx, n, "a", new(100))), rpc.OK},
			{errOf(walletOpen.Call(ctx, n, "a", nil, as("bob"))), rpc.PermissionDenied},
			{errOf(walletDeposit.Call(ctx, n, "b", new(1), as("bob"))), rpc.PermissionDenied},
			{errOf(walletJoin.Call(ctx, n, "a", nil, as("bob"))), rpc.PermissionDenied},
			{pay("alice", "a", "b", 30), rpc.OK},
			{pay("alice", "a", "typo", 30), rpc.PermissionDenied},
			{pay("bob", "a", "b", 1), rpc.PermissionDenied},
			{pay("bob", "b", "a", -1), rpc.InvalidArgument},
			{errOf(walletInvite.Call(ctx, n, "a", new("bob"), as("alice"))), rpc.OK},
			{errOf(walletJoin.Call(ctx, n, "a", nil, as("bob"))), rpc.OK},
			{pay("bob", "a", "b", 70), rpc.OK},
		} {
			if rpc.CodeOf(step.got) != step.want {
				t.Errorf("step %d: %v; want %v", i, step.got, step.want)
			}
		}
	})
}
