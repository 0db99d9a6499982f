//go:build process && linux

package operate

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/transport/certs"
)

// generatedProject runs the Python template from the files of 'config generate'. Each host has a copy of the project,
// with only its own folder, under another name.
type generatedProject struct {
	t       *testing.T
	project string
	hosts   [3]string
	nodes   [3]*fixture.Process
	web     string // the HTTP address of the first host
}

func (g *generatedProject) try(args string) (string, int) {
	cmd := exec.CommandContext(g.t.Context(), fixture.Meshnode(g.t), strings.Fields(args)...)
	cmd.Dir = g.project
	cmd.Env = append(os.Environ(), "MESHNODE_CREDENTIALS=production/admin")
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func (g *generatedProject) run(args string) {
	g.t.Helper()
	if out, status := g.try(args); status != 0 {
		g.t.Fatalf("%s: exit status %d\n%s", args, status, out)
	}
}

// await repeats a command until it has an exit status, and its output matches a pattern.
func (g *generatedProject) await(args string, want int, pattern string) {
	g.t.Helper()
	var out string
	var status int
	testkit.EventuallyWithReason(g.t, 3*testkit.Timeout, func() bool {
		time.Sleep(200 * time.Millisecond) // Each attempt starts a process.
		out, status = g.try(args)
		return status == want && regexp.MustCompile("(?s)"+pattern).MatchString(out)
	}, func() string { return fmt.Sprintf("%s: want %d and %q; got %d\n%s", args, want, pattern, status, out) })
}

func (g *generatedProject) edit(dir, name, from, to string) {
	g.t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil || !strings.Contains(string(text), from) {
		g.t.Fatalf("no %q in %s: %v", from, name, err)
	}
	fixture.Must(g.t, os.WriteFile(filepath.Join(dir, name), []byte(strings.Replace(string(text), from, to, 1)), 0o600))
}

// issueOldCertificate writes the files of a node's certificate that has 20 days of its year left.
func (g *generatedProject) issueOldCertificate(name, dir string) {
	read := func(file string) []byte {
		text, err := os.ReadFile(filepath.Join(g.project, "production/secrets", file))
		fixture.Must(g.t, err)
		return text
	}
	ca, err := certs.LoadAuthority(&certs.Pair{Cert: read("ca.crt"), Key: read("ca.key")})
	fixture.Must(g.t, err)
	end := time.Now().AddDate(0, 0, 20)
	pair, err := ca.IssueNodeAt(name, end.AddDate(-1, 0, 0), end)
	fixture.Must(g.t, err)
	fixture.Must(g.t, os.WriteFile(filepath.Join(dir, name+".key"), pair.Key, 0o600))
	fixture.Must(g.t, os.WriteFile(filepath.Join(dir, name+".crt"), pair.Cert, 0o600))
}

func (g *generatedProject) start() {
	for i, dir := range g.hosts {
		cmd := exec.Command(fixture.Meshnode(g.t), "run", "--config", "etc/meshnode.yaml")
		cmd.Dir = dir
		g.nodes[i] = fixture.Launch(g.t, fmt.Sprint("node-", i+1), cmd)
	}
	g.await("members", 0, `(alive +serving.*){3}`)
}

func generateProject(t *testing.T) *generatedProject {
	addrs := fixture.FreeAddrs(t, 2)
	slices.Sort(addrs) // keeps the shifted HTTP port valid
	g := &generatedProject{t: t, project: t.TempDir(), web: addrs[1]}
	port := netip.MustParseAddrPort(addrs[0]).Port()
	g.run("init --template python")
	g.edit(g.project, "meshnode.yaml", "[python,", "[python3, -B,")
	// generate moves the HTTP port along with the mesh port.
	g.edit(g.project, "meshnode.yaml", "7180", fmt.Sprint(netip.MustParseAddrPort(g.web).Port()+7101-port))
	for i := range g.hosts {
		g.hosts[i] = t.TempDir()
		fixture.Must(t, os.CopyFS(g.hosts[i], os.DirFS(g.project)))
	}
	g.run(fmt.Sprintf("config generate 127.0.0.1:%d 127.0.0.2:%[1]d 127.0.0.3:%[1]d", port))
	for i, dir := range g.hosts {
		fixture.Must(t, os.CopyFS(filepath.Join(dir, "etc"), os.DirFS(fmt.Sprint(g.project, "/production/node-", i+1))))
	}
	return g
}

// get returns the status of a request with the generated token of a role.
func (g *generatedProject) get(path, role string) int {
	token, err := os.ReadFile(filepath.Join(g.project, "production/admin", role+".token"))
	fixture.Must(g.t, err)
	req, err := http.NewRequestWithContext(g.t.Context(), http.MethodGet, "http://"+g.web+path, nil)
	fixture.Must(g.t, err)
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := http.DefaultClient.Do(req)
	fixture.Must(g.t, err)
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestOperateGeneratedCluster(t *testing.T) {
	const noStore = `failed +store .*in a new cluster, run 'meshnode store init'`
	g := generateProject(t)
	g.start()
	g.await("doctor", 1, `ok +listeners.*`+noStore)
	g.run("store init --nodes 3")
	g.await("doctor", 0, `^ok +members\nok +mesh\nok +listeners\nok +store\nwarning +backups.*\n(ok +\w+\n){5}$`)
	g.run("call counter.Increment {} --key alice --timeout 30s")
	statuses := fmt.Sprint(g.get("/metrics", "metrics"), g.get("/debug/pprof/", "call"), g.get("/debug/pprof/", "admin"), g.get("/debug/pprof/cmdline", "admin"))
	if statuses != "200 403 200 404" {
		t.Errorf("the tokens get %s", statuses)
	}

	g.run("pause counter")
	g.run("rollout set v2 --percent 0")
	g.issueOldCertificate("node-2", g.hosts[1])
	for _, ext := range []string{".key", ".crt"} {
		fixture.Must(t, os.Rename(filepath.Join(g.hosts[1], "node-2"+ext), filepath.Join(g.hosts[1], "etc/node"+ext)))
	}
	g.edit(g.hosts[1], "etc/meshnode.yaml", "cluster:", "zone: b\ncluster:")
	g.edit(g.hosts[2], "etc/tokens", "metrics prometheus", "read prometheus")
	g.await("doctor", 0, `of node-2 expires.*rollout clear.*resume counter.*node-2 has not applied its changed settings: zone.*http-token differs`)

	g.nodes[0].Kill()
	g.await("doctor -o json", 1, `"passed": false.*evict node-1.*too few healthy copies`)
	g.await("call counter.Get {} --key alice", 0, `(?m)^1$`)

	// A cluster that has lost all its disks must not start over by itself.
	for i, p := range g.nodes {
		p.Kill()
		fixture.Must(t, os.RemoveAll(filepath.Join(g.hosts[i], "etc/data")))
	}
	g.start()
	g.await("doctor", 1, `ok +listeners.*`+noStore)
	g.run("store init") // it fails if there is a store
}
