// Package membudget divides the memory limit of one node among everything that grows with the data or the load.
//
// Consumers count their own bytes. The package never looks at the Go heap, so a simulation stays deterministic, and
// several nodes can share a process. There are two kinds of consumers:
//
//   - An Account holds bytes that cannot be evicted. It has a fixed share of the limit. At that share its consumer
//     waits, or refuses more work.
//   - A Cache holds bytes that can be evicted. All caches together get what the accounts leave of half the limit,
//     but at least a sixteenth of the limit.
//
// The shares add up to less than the limit, and are rarely all in use. The rest is for garbage, stacks,
// and the copies that running calls make.
package membudget

import (
	"sync"
	"sync/atomic"
)

// Consumer names a use of memory. It is the label of the metrics.
type Consumer string

// The consumers that have an Account.
const (
	InMemory  Consumer = "in_memory" // the entities of in-memory kinds
	Store     Consumer = "store"     // the built-in store's memtables and Raft entries
	Calls     Consumer = "calls"     // the requests of calls that wait for admission
	Commits   Consumer = "commits"   // the effects of calls that wait for the store
	Messages  Consumer = "messages"  // claimed messages, including the successors in their batches
	Workflows Consumer = "workflows" // the journals that are being replayed
)

// The consumers that have caches.
const (
	States Consumer = "states" // of durable entities
	Rows   Consumer = "rows"   // of durable entities
	Events Consumer = "events" // kept for subscribers that lag or reconnect
)

// Shares are in sixteenths of the limit.
const (
	shareUnit = 16

	// targetShare is the total of all consumers at which the caches evict.
	targetShare = 8
	// minCacheShare is what the caches keep in any case, so that hot keys are not loaded for every call.
	minCacheShare = 1
)

var accountShares = [...]struct {
	consumer Consumer
	share    int64
}{
	{InMemory, 6}, // beside an idle store, twice this fits, as after taking over another node's entities
	{Store, 4},
	{Calls, 1},
	{Commits, 1},
	{Messages, 1},
	{Workflows, 1},
}

var cacheConsumers = [...]Consumer{States, Rows, Events}

// Budget is the memory of one node. It is safe for concurrent use.
//
// Invariant: cached is the sum of the bytes of all caches.
type Budget struct {
	limit    int64
	accounts [len(accountShares)]Account
	cached   atomic.Int64

	mu     sync.Mutex
	caches []*Cache // only appended to, so a copy of the slice can be read without mu
}

// New returns the budget for a limit in bytes.
func New(limit int64) *Budget {
	b := &Budget{limit: limit}
	for i, s := range accountShares {
		b.accounts[i].share = b.part(s.share)
	}
	return b
}

func (b *Budget) part(share int64) int64 { return b.limit / shareUnit * share }

// Limit returns the limit in bytes.
func (b *Budget) Limit() int64 { return b.limit }

// Account returns the node's one account of a consumer. It panics if the consumer has caches instead.
func (b *Budget) Account(c Consumer) *Account {
	for i, s := range accountShares {
		if s.consumer == c {
			return &b.accounts[i]
		}
	}
	panic("membudget: no account for " + c)
}

// Account counts the bytes of a consumer that cannot be evicted. It is safe for concurrent use.
//
// Invariant: it exceeds its share only through Add, or by a single Reserve.
type Account struct {
	share int64
	used  atomic.Int64
}

// Share returns the bytes that the consumer may use.
func (a *Account) Share() int64 { return a.share }

// Used returns the bytes that the consumer uses.
func (a *Account) Used() int64 { return a.used.Load() }

// Room returns what is left of the share. It is 0 if the account has reached or exceeded that.
func (a *Account) Room() int64 { return max(a.share-a.used.Load(), 0) }

// Reserve counts bytes if they fit into the share, and reports whether it did. An empty account accepts any
// size, so that one large item cannot wait for ever.
func (a *Account) Reserve(bytes int) bool {
	for {
		used := a.used.Load()
		if used > 0 && used+int64(bytes) > a.share {
			return false
		}
		if a.used.CompareAndSwap(used, used+int64(bytes)) {
			return true
		}
	}
}

// Add counts bytes that are in memory already, even beyond the share. bytes may be negative.
func (a *Account) Add(bytes int) { a.used.Add(int64(bytes)) }

// Release gives back bytes of Reserve or Add.
func (a *Account) Release(bytes int) { a.Add(-bytes) }
