package mongotest

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshnode/meshnode/transport/certs"
)

// Secured starts a cluster with one shard, and one router that requires authentication and offers
// TLS for the name localhost. It writes the authority to ca.pem in dir. Client has the role root.
func Secured(t TB, dir string) *Cluster {
	ca, err := certs.NewAuthority(certs.AuthorityOptions{})
	check(t, err)
	pair, err := ca.IssueNode("localhost", 24*time.Hour)
	check(t, err)
	key := filepath.Join(dir, "key")
	caFile := filepath.Join(dir, "ca.pem")
	cert := filepath.Join(dir, "router.pem")
	check(t, cmp.Or(os.WriteFile(key, []byte("mongotest"), 0o600), os.WriteFile(caFile, ca.Pair().Cert, 0o600),
		os.WriteFile(cert, slices.Concat(pair.Cert, pair.Key), 0o600)))

	// A server without users lets loopback clients initiate it, and create the first one.
	config := launchSet(t, "configuration", 1, "--configsvr", "--keyFile", key)
	shard := launchSet(t, "shard0", 1, "--shardsvr", "--keyFile", key)
	config.initiate()
	shard.initiate()
	config.Primary()
	router := launch(t, "mongos", "--configdb", config.Name+"/"+hosts(config.Members), "--keyFile", key,
		"--tlsMode=allowTLS", "--tlsCertificateKeyFile", cert, "--tlsCAFile", caFile, "--tlsAllowConnectionsWithoutCertificates")
	router.await()
	retry(t, "create the first user", func(ctx context.Context) error {
		return admin(ctx, router.Client, "createUser", "root", "pwd", "root", "roles", []string{"root"}).Err()
	})
	c := &Cluster{t: t, Routers: []*Server{router}, Shards: []*Set{shard}, Client: connect(t, "mongodb://root:root@"+router.Addr)}
	c.join(shard)
	return c
}
