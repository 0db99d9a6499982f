//go:build process && linux

package joining

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// lan has the hosts of a test. Its nodes have the profile lan, and only the seeds that the test gives them.
type lan struct {
	t     *testing.T
	hosts []*fixture.Host
}

func newLAN(t *testing.T, network *fixture.Network, hosts int) *lan {
	l := &lan{t: t}
	for range hosts {
		l.hosts = append(l.hosts, network.AddHost())
	}
	return l
}

func startOn(h *fixture.Host, name string, args ...string) *fixture.Node {
	return h.StartNode(name, append([]string{"--profile", "lan"}, args...)...)
}

// resolve makes a host name resolve to the given hosts in every namespace.
func (l *lan) resolve(name string, hosts ...*fixture.Host) {
	l.t.Helper()
	lines := "127.0.0.1 localhost\n"
	for _, h := range hosts {
		lines += h.IP + " " + name + "\n"
	}
	l.writeEtc("hosts", lines)
}

// writeEtc replaces a file of /etc in every namespace.
func (l *lan) writeEtc(file, lines string) {
	l.t.Helper()
	for _, h := range l.hosts {
		dir := filepath.Join("/etc/netns", h.Namespace)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			l.t.Fatal(err)
		}
		l.t.Cleanup(func() { _ = os.RemoveAll(dir) })
		if err := os.WriteFile(filepath.Join(dir, file), []byte(lines), 0o644); err != nil {
			l.t.Fatal(err)
		}
	}
}
