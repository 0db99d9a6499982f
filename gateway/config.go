package gateway

import (
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/transport/connlimit"
)

// Config configures a Gateway. The zero value serves only clients on the same machine, each as an admin.
type Config struct {
	// Access configures authentication and allowed origins.
	Access Access
	// Limits caps the resources that clients can use.
	Limits Limits
	// Logger receives errors and an audit line per request that Protect admits.
	// The zero value writes warnings and errors to slog.Default(), and zerolog.Nop() is silent.
	Logger zerolog.Logger
}

// Limits caps the resources that clients can use. Zero fields take the defaults. One credential can take at
// most three quarters of what is free of MaxBodies, MaxConns, MaxSockets and MaxStreams. Of what that leaves it,
// the calls to one kind or service can take at most three quarters.
type Limits struct {
	MaxBody       int           // bytes in one request body or WebSocket message; default 8 MiB
	MaxBodies     int64         // total size of the bodies in memory, in bytes; default an eighth of node.Limits.Memory, from 32 to 256 MiB
	MaxConns      int           // open connections in Serve, except WebSockets; default 4,096
	MaxStreams    int           // open streams, including event subscriptions; default 50,000. Outside /v1/connect, at most a quarter of the limit on open files
	MaxWatches    int           // open watches; default one for each 32 KiB of node.Limits.Memory, from 16,384 to 500,000
	MaxSockets    int           // sockets of /v1/connect; default 20,000, or 9/16 of the limit on open files if that is less
	ClientTimeout time.Duration // how long a client may stall a read or write; default 20 s

	UserConns   int   // one user's sockets, and also their busy HTTP connections; default 32
	UserStreams int   // one user's share of MaxStreams; default 256
	UserWatches int   // one user's share of MaxWatches; default 4,096
	UserRate    int   // one user's calls per second, with bursts of twice as many; default 100
	UserBytes   int64 // one user's share of MaxBodies; default 8 MiB
	UserBody    int   // MaxBody for users; default 1 MiB
}

// withDefaults takes the node's memory limit, in bytes.
func (l Limits) withDefaults(memory int64) Limits {
	orDefault(&l.MaxBody, 8<<20)
	orDefault(&l.MaxBodies, min(max(memory/8, 32<<20), 256<<20)) // A call makes several copies of its body.
	orDefault(&l.MaxConns, 4096)
	orDefault(&l.MaxStreams, 50_000)
	orDefault(&l.MaxSockets, min(20_000, connlimit.MaxFiles()/16*9)) // within the node's connlimit.Budget
	orDefault(&l.MaxWatches, int(min(max(memory/(32<<10), 16384), 500_000)))
	orDefault(&l.UserWatches, 4096)
	orDefault(&l.UserConns, 32)
	orDefault(&l.UserStreams, 256)
	orDefault(&l.UserRate, 100)
	orDefault(&l.UserBytes, 8<<20)
	orDefault(&l.UserBody, 1<<20)
	orDefault(&l.ClientTimeout, 20*time.Second)
	return l
}

func orDefault[T int | int64 | time.Duration](field *T, value T) {
	if *field <= 0 {
		*field = value
	}
}
