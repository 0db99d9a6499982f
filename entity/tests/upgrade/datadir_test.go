//go:build process && linux

package upgrade

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// The gossip keys before and after the rotation. They protect nothing.
const (
	retiredKey = "cmV0aXJlZC10ZXN0LWtleS0wMDAwMDAwMDAwMDAwMDA="
	rotatedKey = "cm90YXRlZC10ZXN0LWtleS0xMTExMTExMTExMTExMTE="
)

// The node gets neither its name and cluster, nor seeds, nor the present key. It can join only with its directory.
func TestDataDirectoriesOfEarlierReleasesOpenWhole(t *testing.T) {
	forEachRelease(t, "datadir", func(t *testing.T, r release, dir string) {
		c := fixture.NewCluster(t, fixture.Config{OwnSeeds: true, App: []string{"python3", "box.py"}})
		thisTree(t).configure(&c.Config)
		peer := c.AddWith(func(n *fixture.Node) {
			n.Name = "peer"
			n.App = nil
			n.Flags = []string{"--cluster", "shop", "--gossip-key", rotatedKey, "--store", "builtin", "--join", fixture.FreeAddr(t)}
		})
		dataDir := unpackDataDir(t, dir, peer.Addr)
		n := &releaseNode{t: t, Node: c.Add("--name=", "--gossip-key", retiredKey, "--store", "builtin", "--store-replicas", "1", "--data-dir", dataDir)}
		n.await("members -o json", `"name":"keeper"`, `"name":"peer"`)
		n.await(`call box.Add {"n":0} --key k`, "7")
		if !r.isBefore("0.2") {
			n.await("rollout status -o json", `"service":"box"`, `"version":"v2"`, `"percent":30`)
		}
		if !r.isBefore("0.3") {
			n.await("user top -o json", `"user":"mallory"`, `"blocked":true`)
		}
		if !r.isBefore("0.2") {
			checkStoreID(t, r, dir)
		}
	})
}

// checkStoreID puts the directory's file store-id beside another store, which the node must then refuse.
func checkStoreID(t *testing.T, r release, dir string) {
	saved := t.TempDir()
	unpack(t, filepath.Join(dir, "keeper.tar.gz"), saved)
	binding := readFile(t, filepath.Join(saved, "store-id"))
	flags := loadStore(t, "builtin", savedStore{r, "builtin", "written"}.file(".store"))
	writeFile(t, filepath.Join(flags[len(flags)-1], "store-id"), binding)
	id, _, _ := strings.Cut(binding, "\n")
	thisTree(t).start(t, flags, "").AwaitLog("belongs to the store " + id)
}

// unpackDataDir returns a copy of a saved directory, whose peer has moved from a port that may now have another owner.
func unpackDataDir(t *testing.T, dir, peerAddr string) string {
	dataDir := t.TempDir()
	unpack(t, filepath.Join(dir, "keeper.tar.gz"), dataDir)
	adoptLog(t, dataDir)
	peers := filepath.Join(dataDir, "peers.json")
	writeFile(t, peers, regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllString(readFile(t, peers), peerAddr))
	return dataDir
}

func saveDataDir(t *testing.T, r release, dir string) {
	c := fixture.NewCluster(t, fixture.Config{Flags: []string{"--cluster", "shop", "--gossip-key", retiredKey, "--store", "builtin", "--store-replicas", "1"}})
	r.program(t).configure(&c.Config)
	n := &releaseNode{t: t, Node: c.AddWith(func(n *fixture.Node) {
		n.Name = "keeper"
		n.App = []string{"python3", "box.py"}
		n.Flags = append(n.Flags, "--data-dir", n.Dir)
	})}
	n.await(`call box.Add {"n":7} --key k --id once`)
	c.AddWith(func(n *fixture.Node) { n.Name = "peer" })
	n.await("members", "peer")
	n.await("keys add " + rotatedKey)
	n.await("keys use " + rotatedKey)
	n.await("keys remove " + retiredKey)
	switch {
	case !r.isBefore("0.3"):
		n.await("rollout set v2 --percent 30 --service box")
		n.want("user block mallory")
	case !r.isBefore("0.2"):
		n.await("rollout set box v2 --percent 30")
	}
	fixture.AwaitMatch(t, `"peer"`, func() string {
		peers, _ := os.ReadFile(filepath.Join(n.Dir, "peers.json")) // It may not exist yet.
		return string(peers)
	})
	n.Terminate()
	pack(t, n.Dir, filepath.Join(dir, "keeper.tar.gz"))
}
