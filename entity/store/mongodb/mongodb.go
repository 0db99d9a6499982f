// Package mongodb implements store.Store on a replica set or a sharded cluster of MongoDB 8.0 or later.
//
// All records are in one collection, which is sharded by a hash of their entity. A commit is one MongoDB transaction
// per shard, and one for what spans shards. Each reads what its batch needs, evaluates the batch in the node, and
// writes the difference.
package mongodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/internal/clock"
	"github.com/meshnode/meshnode/entity/store/internal/upgrade"
	"github.com/meshnode/meshnode/internal/observability/slogbridge"
)

// ErrUnsupported means that the servers cannot give the guarantees of a store, or hold one in another format.
// Retrying does not help, so store.ErrIncompatible accompanies it.
var ErrUnsupported = errors.New("mongodb: unsupported deployment")

// Config configures a Store.
type Config struct {
	// URL is a connection string, such as mongodb://user@host1,host2/database?tls=true. It must not ask for less
	// than journaled majority writes, and majority reads from the primary. Its appName is ignored.
	URL string
	// Password overrides that of the URL. No password appears in logs or errors.
	Password string
	// PasswordFile holds a password that overrides all others. Each new connection reads the file again, and tries the
	// previous password too, so a rotation that changes the file first fails no call.
	PasswordFile string
	// Database holds the collections. Clusters that share servers need different ones. It has 1 to 63 letters,
	// digits, hyphens and underscores. The default is that of the URL, or else "meshnode".
	Database string
	// Logger receives the failures of background work. The zero value writes them to slog.Default().
	Logger zerolog.Logger
}

// Store is a store.Store in one MongoDB database.
//
// Invariant: it holds no data. Every query names the UUID that the collection had at the first contact, and
// every write follows a query in its transaction, so it neither uses nor creates another collection.
type Store struct {
	client  *mongo.Client
	db      *mongo.Database
	admin   *mongo.Database
	records *mongo.Collection
	// meta is the collection "store".
	meta *mongo.Collection
	log  zerolog.Logger

	// closed is done once Close has called stop.
	closed  context.Context
	stop    context.CancelFunc
	workers sync.WaitGroup

	// identity is nil before the first contact, and never changes afterwards.
	identity  atomic.Pointer[identity]
	migration upgrade.Runner
	// hasAllKinds means that addKinds has nothing left to do.
	hasAllKinds atomic.Bool
	// chunks is nil unless the store is sharded, and its chunks have been read.
	chunks atomic.Pointer[chunkMap]
	// health is never nil, and lists no shard unless chunks is set.
	health atomic.Pointer[health]
	// slowReads has the documents of the reads that have taken stuckAfter while a shard was down.
	slowReads chan []docID
	// clockShard names the shard with the collection "store". It is nil until that is known.
	clockShard atomic.Pointer[string]

	// syncing is held during syncClock. It is not a mutex, because that waits for the server.
	syncing chan struct{}
	// reading is the latest reading of the clock, or nil.
	reading atomic.Pointer[clock.Reading]
	// skip is that of the latest reading.
	skip atomic.Pointer[skip]
	// active is the metadata.Active of the latest reading.
	active atomic.Int64
	// lastNow is the greatest result of now.
	lastNow atomic.Int64
	// readOnly means that the last write of the clock was denied.
	readOnly atomic.Bool

	// contended means that a transaction has met a lock since the last abortAbandoned.
	contended atomic.Bool
	// outage says why no server is usable. It is nil while one is.
	outage atomic.Pointer[string]
}

var _ store.Store = (*Store)(nil)

const (
	connectTimeout = 5 * time.Second
	cleanupTimeout = 2 * time.Second
	appPrefix      = "meshnode/" // with the database, it identifies the sessions of a store's nodes
)

var databaseName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,63}$`)

// Open returns a store, which the caller must close. It fails only if cfg is invalid, or a mongodb+srv URL does not
// resolve: the store connects when it is used. Only Init creates the collections. ctx does not limit its lifetime.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	s, err := newStore(ctx, cfg)
	if err == nil {
		s.repeat(clock.ConfirmInterval, connectTimeout, "confirm store time", s.Ping)
		s.repeat(time.Second, time.Minute, "prune expired records", new(pruner{store: s}).run)
		s.repeat(time.Second, connectTimeout, "abort abandoned transactions", s.abortAbandoned)
		s.repeat(time.Second, time.Minute, "read the chunks of the shards", s.refreshChunks)
		s.repeat(probeInterval, time.Minute, "probe the shards", s.watchShards)
		s.repeat(time.Second, time.Hour, "index old messages by kind", s.addKinds)
	}
	return s, err
}

func newStore(ctx context.Context, cfg Config) (*Store, error) {
	opts, name, err := parseURL(cfg.URL)
	if err != nil {
		return nil, err
	}
	name = cmp.Or(cfg.Database, name, "meshnode")
	reserved := name == "admin" || name == "config" || name == "local"
	if reserved || !databaseName.MatchString(name) {
		return nil, errors.New(
			"mongodb: invalid database name; want 1 to 63 of A-Z, a-z, 0-9, - and _, and not admin, config or local")
	}
	if err := applyCredentials(opts, cfg); err != nil {
		return nil, err
	}

	s := &Store{log: slogbridge.OrDefault(cfg.Logger), syncing: make(chan struct{}, 1), slowReads: make(chan []docID, maxSlowReads)}
	opts.SetAppName(appPrefix + name).
		SetReadConcern(readconcern.Majority()).
		SetWriteConcern(&writeconcern.WriteConcern{W: "majority", Journal: new(true)}).
		SetServerMonitor(&event.ServerMonitor{TopologyDescriptionChanged: s.recordOutage})
	client, err := mongo.Connect(opts)
	if err != nil {
		return nil, errors.New(
			"mongodb: invalid options or credentials; the details may contain a password and are omitted")
	}

	s.client = client
	s.db = client.Database(name)
	s.admin = client.Database("admin", options.Database().SetReadConcern(readconcern.Local()))
	s.records = s.db.Collection("records")
	s.meta = s.db.Collection("store")
	s.closed, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	s.setHealth(health{})
	return s, nil
}

// parseURL never quotes the URL or the parser's error: a password cannot be found reliably in a malformed URL.
func parseURL(uri string) (opts *options.ClientOptions, database string, err error) {
	scheme, rest, _ := strings.Cut(uri, "://")
	if scheme != "mongodb" && scheme != "mongodb+srv" {
		return nil, "", errors.New("mongodb: the URL must start with mongodb:// or mongodb+srv://")
	}
	// Otherwise a part of the password would become a host, which errors name.
	if at := strings.LastIndex(rest, "@"); at >= 0 && strings.ContainsAny(rest[:at], "@/?#") {
		return nil, "", errors.New("mongodb: the URL has an ambiguous @; percent-encode @, /, ? and # in its values")
	}

	opts = options.Client().
		SetConnectTimeout(connectTimeout).
		SetServerSelectionTimeout(connectTimeout).
		SetMaxConnIdleTime(time.Minute)
	err = opts.ApplyURI(uri).Validate()
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil, "", errors.New(
			"mongodb: cannot read a file that the URL names; check tlsCAFile and tlsCertificateKeyFile")
	}
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok {
		return nil, "", fmt.Errorf("mongodb: cannot resolve the host of the URL: %s", dnsErr.Err)
	}
	if err != nil {
		return nil, "", errors.New("mongodb: invalid URL; the details may contain a password and are omitted")
	}
	if option := weakOption(opts); option != "" {
		return nil, "", fmt.Errorf(
			"mongodb: the URL's option %s could lose commits or return stale data; remove it", option)
	}

	rest, _, _ = strings.Cut(rest, "?")
	_, database, _ = strings.Cut(rest, "/")
	database, _ = url.PathUnescape(database) // validated above
	return opts, database, nil
}

// weakOption returns the name of an option that weakens the guarantees of the store, or "".
func weakOption(opts *options.ClientOptions) string {
	w := opts.WriteConcern
	r := opts.ReadConcern
	switch {
	case w != nil && w.W != nil && w.W != "majority":
		return "w"
	case w != nil && w.Journal != nil && !*w.Journal:
		return "journal"
	case r != nil && r.Level != "majority" && r.Level != "linearizable" && r.Level != "snapshot":
		return "readConcernLevel"
	case opts.ReadPreference != nil && opts.ReadPreference.Mode() != readpref.PrimaryMode:
		return "readPreference"
	}
	return ""
}

// Ping connects, and checks the servers and the store. Like all methods, it fails with ErrUnsupported,
// store.ErrReadOnly, store.ErrFull or store.ErrUnavailable if it knows the cause.
func (s *Store) Ping(ctx context.Context) error { return s.Advance(ctx, time.Time{}) }

// Close aborts the calls in progress and closes the connections. Later calls fail with store.ErrUnavailable.
func (s *Store) Close() {
	s.stop()
	s.workers.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	_ = s.client.Disconnect(ctx) // closes the connections even if it fails
}
