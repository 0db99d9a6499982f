// Package mongotest runs private MongoDB servers for tests, on loopback, with fail points enabled.
// It needs mongod and mongos in $MONGODB_BIN or PATH. Everything is stopped and deleted when the
// test that started it ends.
package mongotest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
)

// Standalone starts a server without replication.
func Standalone(t TB) *Server {
	s := launch(t, "mongod")
	s.await()
	return s
}

// Set is a replica set with fixed members. As a shard, it has the same name.
type Set struct {
	Name    string
	Members []*Server
	Client  *mongo.Client
	t       TB
}

// ReplicaSet starts a replica set, and waits until it has a primary. The flags are for mongod.
func ReplicaSet(t TB, members int, flags ...string) *Set {
	s := launchSet(t, "rs", members, flags...)
	s.initiate()
	s.Primary()
	return s
}

func launchSet(t TB, name string, members int, flags ...string) *Set {
	s := &Set{Name: name, t: t}
	for range members {
		s.Members = append(s.Members, launch(t, "mongod", append([]string{"--replSet", name, "--oplogSize=512"}, flags...)...))
	}
	return s
}

func (s *Set) initiate() {
	var members []bson.M
	for i, m := range s.Members {
		m.await()
		members = append(members, bson.M{"_id": i, "host": m.Addr})
	}
	settings := bson.M{"electionTimeoutMillis": 3000, "heartbeatIntervalMillis": 500}
	retry(s.t, "initiate "+s.Name, func(ctx context.Context) error {
		return admin(ctx, s.Members[0].Client, "replSetInitiate", bson.M{"_id": s.Name, "members": members, "settings": settings}).Err()
	})
	s.Client = connect(s.t, s.URL())
}

func hosts(servers []*Server) string {
	var addrs []string
	for _, s := range servers {
		addrs = append(addrs, s.Addr)
	}
	return strings.Join(addrs, ",")
}

// URL names all members. It ends with a slash, so that a database or options can follow.
func (s *Set) URL() string { return "mongodb://" + hosts(s.Members) + "/" }

// Primary waits until a member accepts writes, and returns it.
func (s *Set) Primary() (primary *Server) {
	retry(s.t, s.Name, func(ctx context.Context) error {
		for _, primary = range s.Members {
			var hello struct {
				Writable bool `bson:"isWritablePrimary"`
			}
			if primary.running() && admin(ctx, primary.Client, "hello", 1).Decode(&hello) == nil && hello.Writable {
				return nil
			}
		}
		return errors.New("no primary")
	})
	return primary
}

// Expose restarts the only member so that it also listens on ip, and returns its URL there.
func (s *Set) Expose(ip string) string {
	s.Members[0].expose(ip)
	return strings.ReplaceAll(s.Primary().URL(), "127.0.0.1", ip) + "?directConnection=true"
}

func (s *Server) expose(ip string) {
	s.Kill()
	s.command[slices.Index(s.command, "--bind_ip=127.0.0.1")] += "," + ip
	s.Start()
}

// Cluster is a sharded cluster with two routers and one config server. Shards are only added.
type Cluster struct {
	Routers []*Server
	Shards  []*Set
	Client  *mongo.Client // connected to both routers
	t       TB
}

// Sharded starts a cluster with one shard per argument.
func Sharded(t TB, membersPerShard ...int) *Cluster {
	c := &Cluster{t: t}
	config := launchSet(t, "configuration", 1, "--configsvr")
	for _, members := range membersPerShard {
		c.launchShard(members)
	}
	config.initiate()
	for _, s := range c.Shards {
		s.initiate()
	}
	config.Primary()
	for range 2 {
		c.Routers = append(c.Routers, launch(t, "mongos", "--configdb", config.Name+"/"+hosts(config.Members)))
	}
	for _, r := range c.Routers {
		r.await()
	}
	c.Client = connect(t, c.URL())
	for _, s := range c.Shards {
		c.join(s)
	}
	return c
}

// URL names both routers. It ends with a slash, so that a database or options can follow.
func (c *Cluster) URL() string { return "mongodb://" + hosts(c.Routers) + "/" }

// Expose restarts the routers so that they also listen on ip, and returns their URL there.
func (c *Cluster) Expose(ip string) string {
	for _, r := range c.Routers {
		r.expose(ip)
	}
	return strings.ReplaceAll(c.URL(), "127.0.0.1", ip)
}

func (c *Cluster) launchShard(members int) *Set {
	// A chunk cannot return to a shard until that has deleted its old copy. A migration waits for open
	// transactions, which on a busy machine outlast the default of 500 ms.
	s := launchSet(c.t, fmt.Sprint("shard", len(c.Shards)), members, "--shardsvr",
		"--setParameter=orphanCleanupDelaySecs=1", "--setParameter=migrationLockAcquisitionMaxWaitMS=3000")
	c.Shards = append(c.Shards, s)
	return s
}

func (c *Cluster) join(s *Set) {
	s.Primary()
	retry(c.t, "add "+s.Name, func(ctx context.Context) error {
		return admin(ctx, c.Client, "addShard", s.Name+"/"+hosts(s.Members), "name", s.Name).Err()
	})
}

// AddShard adds an empty shard.
func (c *Cluster) AddShard(members int) *Set {
	s := c.launchShard(members)
	s.initiate()
	c.join(s)
	return s
}
