//go:build process && linux

package entityfixture

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store/mongodb"
	"github.com/meshnode/meshnode/entity/store/postgres"
	"github.com/meshnode/meshnode/tests/fixture"
)

// Postgres starts a server, and creates the store in its default schema. The hosts of a Network reach it too.
func Postgres(t *testing.T) fixture.Store {
	t.Helper()
	ip := "127.0.0.1"
	var settings []string
	if fixture.IsInNetwork() {
		hba := filepath.Join(os.TempDir(), fmt.Sprint("meshnode-hba-", os.Getpid())) // The server's user cannot read t.TempDir.
		fixture.Must(t, os.WriteFile(hba, []byte("host all all all scram-sha-256\n"), 0o644))
		t.Cleanup(func() { _ = os.Remove(hba) })
		ip = fixture.TestIP
		settings = []string{"listen_addresses = '*'", "hba_file = '" + hba + "'"}
	}
	db := pgtest.Start(t, settings...)
	InitPostgres(t, db.URL(), "")
	return fixture.Store{URL: strings.Replace(db.URL(), "127.0.0.1", ip, 1), Program: "postgres", Ports: []string{fmt.Sprint(db.Port)}, Postgres: db}
}

// PostgresOf returns the server of a store that Postgres has returned, and nil for any other store.
func PostgresOf(s fixture.Store) *pgtest.Server {
	db, _ := s.Postgres.(*pgtest.Server)
	return db
}

// InitPostgres creates a store in a schema. Empty means the default one.
func InitPostgres(t *testing.T, url, schema string) {
	db, err := postgres.Open(t.Context(), postgres.Config{URL: url, Password: pgtest.Password, Schema: schema})
	fixture.Must(t, err)
	defer db.Close()
	fixture.Must(t, db.Init(t.Context()))
}

// MongoDB starts a replica set of one member, and creates the store. The hosts of a Network reach it too.
func MongoDB(t *testing.T) fixture.Store {
	t.Helper()
	db := mongotest.ReplicaSet(t, 1)
	return fixture.Store{URL: initMongoDB(t, db), Program: "mongod", Ports: portsOf(db.Members)}
}

// ShardedMongoDB is like MongoDB, with shards and routers.
func ShardedMongoDB(t *testing.T, membersPerShard ...int) fixture.Store {
	t.Helper()
	db := mongotest.Sharded(t, membersPerShard...)
	return fixture.Store{URL: initMongoDB(t, db), Ports: portsOf(db.Routers), Shards: shards{db}}
}

// shards implements fixture.Shards.
type shards struct{ *mongotest.Cluster }

func (s shards) RandomRouter(r *rand.Rand) fixture.Server { return s.Routers[r.IntN(len(s.Routers))] }

func (s shards) FirstShardPrimary() fixture.Server { return s.Shards[0].Primary() }

// ShardsOf returns the servers of a store that ShardedMongoDB has returned.
func ShardsOf(s fixture.Store) *mongotest.Cluster { return s.Shards.(shards).Cluster }

func portsOf(servers []*mongotest.Server) (ports []string) {
	for _, s := range servers {
		ports = append(ports, fixture.PortOf(s.Addr))
	}
	return ports
}

type mongoServers interface {
	URL() string
	Expose(ip string) (url string)
}

func initMongoDB(t *testing.T, servers mongoServers) (url string) {
	url = servers.URL()
	if fixture.IsInNetwork() {
		url = servers.Expose(fixture.TestIP)
	}
	db, err := mongodb.Open(t.Context(), mongodb.Config{URL: url})
	fixture.Must(t, err)
	defer db.Close()
	fixture.Must(t, db.Init(t.Context()))
	return url
}

// FakeClock restarts a server with a wall clock that jump sets to an offset, such as "+1d".
func FakeClock(t *testing.T, db *pgtest.Server) (jump func(offset string)) {
	libraries, _ := filepath.Glob("/usr/lib/*/faketime/libfaketime.so.1")
	if len(libraries) == 0 {
		t.Fatal("install the package libfaketime")
	}
	file := filepath.Join(filepath.Dir(db.Data), "faketime")
	jump = func(offset string) {
		fixture.Must(t, os.WriteFile(file+".new", []byte(offset), 0o644))
		fixture.Must(t, os.Rename(file+".new", file))
	}
	jump("+0")
	t.Run("restart with libfaketime", func(t *testing.T) {
		for name, value := range map[string]string{"LD_PRELOAD": libraries[0], "FAKETIME_TIMESTAMP_FILE": file, "FAKETIME_NO_CACHE": "1", "DONT_FAKE_MONOTONIC": "1"} {
			t.Setenv(name, value)
		}
		db.Restart()
	})
	return jump
}
