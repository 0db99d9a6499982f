package main

import (
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/cmd/cli"
	"github.com/meshnode/meshnode/internal/cmd/clitest"
	"github.com/meshnode/meshnode/transport/certs"
)

func enterProject(t *testing.T, settings string) {
	t.Helper()
	t.Chdir(t.TempDir())
	putFile(t, "meshnode.yaml", settings)
}

// generate returns the files that the command has changed.
func generate(t *testing.T, args string) string {
	t.Helper()
	out := meshnode.MustRun(t, strings.Fields("config generate -o json "+args)...)
	return strings.Join(clitest.Decode[struct{ Changed []string }](t, out).Changed, " ")
}

func wantRefusal(t *testing.T, args, want string) {
	t.Helper()
	if r := meshnode.Run(t, "", strings.Fields(args)...); r.Status == cli.ExitOK || !strings.Contains(r.Stderr, want) {
		t.Errorf("%s: %+v; want %q", args, r, want)
	}
}

func TestGenerateAndRunAcceptEveryTemplate(t *testing.T) {
	app, err := os.Executable() // stands in for node and python, which need not be installed
	if err != nil {
		t.Fatal(err)
	}
	for _, template := range []string{"typescript", "react", "python", "go"} {
		t.Run(template, func(t *testing.T) {
			t.Chdir(t.TempDir())
			meshnode.MustRun(t, "init", "--template", template)
			if out := meshnode.MustRun(t, "config", "generate", "10.0.0.1", "b.internal", "fd00::3"); strings.Contains(out, "warning") {
				t.Error(out)
			}
			if out := meshnode.MustRun(t, "config", "generate", "--dir", "trial", "127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"); strings.Contains(out, "warning") {
				t.Error(out)
			}
			if err := os.Rename("production/node-2", "moved"); err != nil {
				t.Fatal(err)
			}
			for _, dir := range []string{".", "production/node-1", "moved", "production/node-3"} {
				meshnode.MustRun(t, "config", "check", "--config", dir+"/meshnode.yaml", "--", app)
			}
		})
	}
}

func TestGenerateAdaptsTheProjectToEachHost(t *testing.T) {
	const three = "10.0.0.1 10.0.0.2 10.0.0.3"
	for _, c := range []struct{ settings, hosts, want string }{
		{"store-replicas: 1", three, `store-replicas: "3"`},
		{"", "10.0.0.1", `store-replicas: "1"`},
		{"", "10.0.0.1", `join: ["10.0.0.1:7101"]`}, // or the node would create a store by itself
		{"", "a.internal", `bind: "0.0.0.0:7101"`},
		{"http: 127.0.0.1:8000", "10.0.0.1:7102", `http: "10.0.0.1:8001"`},
		{"http-public: 0.0.0.0:443", three, `http-public: "0.0.0.0:443"`},
		{"http-public: 0.0.0.0:443", "127.0.0.2", `http-public: "127.0.0.2:443"`},
		{"data-dir: /var/lib/meshnode", three, `data-dir: "/var/lib/meshnode"`},
		{"data-dir: /var/lib/meshnode", "127.0.0.1", `node-1/data"`},
		{"store: postgres://db/shop\nstore-replicas: 1", three, `store: "postgres://db/shop"`},
		{`command: [app, 'a "b" \c']`, three, `command: ["app","a \"b\" \\c"]`},
	} {
		t.Run("", func(t *testing.T) {
			enterProject(t, c.settings)
			generate(t, c.hosts)
			if got := meshnode.MustRun(t, "config", "show", "--config", "production/node-1/meshnode.yaml"); !strings.Contains(got, c.want) {
				t.Errorf("%+v:\n%s", c, got)
			}
		})
	}
}

func TestGenerateChangesOnlyWhatItMust(t *testing.T) {
	enterProject(t, "")
	generate(t, "10.0.0.1")
	expect := func(args, want string) {
		t.Helper()
		if got := generate(t, args); got != want {
			t.Errorf("%q has changed %q; want %q", args, got, want)
		}
	}
	const nodePair = "node-1/node.key node-1/node.crt"
	const allPairs = nodePair + " admin/client.key admin/client.crt"
	expect("10.0.0.1", "")
	expect("--renew", allPairs)
	expect("node-1=node-1", "cluster.json node-1/meshnode.yaml admin/addresses")

	meshnode.MustRun(t, "cert", "issue", "node-1", "--dir", "production/secrets", "--out", ".", "--days", "29")
	for _, ext := range []string{".crt", ".key"} {
		if err := os.Rename("node-1"+ext, "production/node-1/node"+ext); err != nil {
			t.Fatal(err)
		}
	}
	expect("", nodePair)
	expect("node-1=10.0.0.9", "cluster.json node-1/meshnode.yaml "+nodePair+" admin/addresses")

	meshnode.MustRun(t, "cert", "ca", "--dir", "production/secrets", "--force")
	expect("", "node-1/ca.crt "+nodePair+" admin/ca.crt admin/client.key admin/client.crt")
	expect("b=10.0.0.2", "cluster.json node-1/meshnode.yaml b/meshnode.yaml b/ca.crt b/gossip.key b/tokens b/node.key b/node.crt admin/addresses")

	if err := os.Remove("production/secrets/gossip.key"); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, "config generate", "restore it from your backup")
	putFile(t, "meshnode.yaml", "cluster: other")
	wantRefusal(t, "config generate", "would refuse the name other")
}

func TestGeneratedFilesArePrivateAndNameTheirHost(t *testing.T) {
	enterProject(t, "")
	generate(t, "10.0.0.1 b.internal")
	err := filepath.Walk("production", func(path string, info fs.FileInfo, err error) error {
		if err == nil && runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %v", path, info.Mode())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	ca, _ := os.ReadFile("production/admin/ca.crt")
	roots.AppendCertsFromPEM(ca)
	for name, host := range map[string]string{"node-1": "10.0.0.1", "node-2": "b.internal"} {
		pair, err := certs.ReadFiles("production/"+name+"/node.crt", "production/"+name+"/node.key")
		if err != nil {
			t.Fatal(err)
		}
		cert, _ := pair.Certificate()
		if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: host}); err != nil {
			t.Error(err)
		}
	}
	wantRefusal(t, "leave --credentials production/admin", "choose one node with --addr")
	wantRefusal(t, "leave --credentials production/admin --addr 127.0.0.1:1", "127.0.0.1:1")
	wantRefusal(t, "members --credentials production", "want the directory admin")
}

func TestGenerateWritesNothingForInvalidInput(t *testing.T) {
	enterProject(t, "")
	for _, c := range []struct{ settings, args, want string }{
		{"", "", "name the hosts"},
		{"", "10.0.0.1,10.0.0.2", "want one IP address"},
		{"", "", "--dir"},
		{"", "a=10.0.0.1 a=10.0.0.2", "would be named a"},
		{"", "10.0.0.1 node-1=10.0.0.2", "would be named node-1"},
		{"", "10.0.0.1:7101 10.0.0.1:7180", "both use port 7180"},
		{"", "node-2 node-3 node-1", "as in node-2=node-2"},
		{"data-dir: /data", "a:7101 a:7102", "both use /data"},
		{"dev:\n  nodse: 3", "a", "did you mean nodes?"},
		{"advertise: a:1", "a", "with --advertise"},
		{"", "0.0.0.0", "node-1=0.0.0.0"},
		{"", "../x=a", "want a name"},
		{"", "secrets=a", "want a name"},
		{"", "x=a y=a", "another host has"},
		{"", "127.0.0.1 a", "cannot reach each other"},
		{"", "a:65535", "would be invalid"},
		{"", "a --dir .", "has other files"},
		{"bootstrap: true", "a", "not safe in production"},
		{"name: a", "a", "generated value"},
		{"polcy: a", "a", "did you mean policy?"},
		{"store-replicas: 5", "a b c", "at least that many hosts"},
	} {
		putFile(t, "meshnode.yaml", c.settings)
		wantRefusal(t, "config generate "+c.args, c.want)
		if files, _ := os.ReadDir("."); len(files) != 1 {
			t.Fatalf("%+v has left %v", c, files)
		}
	}
}

func TestGenerateDistributesNoDamagedSecret(t *testing.T) {
	for name, text := range map[string]string{"gossip.key": "", "tokens": "call token"} {
		enterProject(t, "")
		generate(t, "a")
		putFile(t, "production/secrets/"+name, text)
		wantRefusal(t, "config generate", name)
		if got, _ := os.ReadFile("production/node-1/" + name); string(got) == text {
			t.Errorf("the node's %s is overwritten", name)
		}
	}
}

func TestGenerateNamesTheNodesToRestart(t *testing.T) {
	enterProject(t, "")
	generate(t, "a")
	if out := meshnode.MustRun(t, "config", "generate", "b", "c"); !strings.Contains(out, "  node-1: store-replicas\nCheck") {
		t.Error(out)
	}
	if out := meshnode.MustRun(t, "config", "generate", "d"); strings.Contains(out, "restart these nodes") {
		t.Error(out)
	}
}

func TestGenerateWarnsAboutABackupDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	meshnode.MustRun(t, "init", "--template", "python")
	// The template ignores backups, but a directory must also be shared.
	for to, want := range map[string]int{"s3://bucket/shop": 0, "backups/shop": 1, "saved": 3} {
		putFile(t, "meshnode.yaml", "backup-to: "+to)
		if out := meshnode.MustRun(t, "config", "generate", "a", "b", "c"); strings.Count(out, "warning:") != want {
			t.Errorf("%s: want %d warnings:\n%s", to, want, out)
		}
	}
}

func TestDoctorFindsKeysThatWouldFailARestart(t *testing.T) {
	enterProject(t, "")
	generate(t, "127.0.0.1")
	t.Chdir("production/node-1")
	p := meshnode.Start(t, strings.Fields("run --bootstrap --name node-1 --bind 127.0.0.1:0 --profile local "+
		"--gossip-key @gossip.key --tls-ca ca.crt --tls-cert node.crt --tls-key node.key")...)
	defer p.MustStop(t)
	p.WaitReady(t)
	expect := func(command, want string) {
		t.Helper()
		if r := meshnode.Run(t, "", strings.Fields(command+" --credentials ../admin --addr "+p.Addr(t))...); !strings.Contains(r.Stdout, want) {
			t.Errorf("%s: %+v; want %q", command, r, want)
		}
	}
	otherKey := meshnode.MustRun(t, "keygen")
	for _, c := range []struct{ file, text, want string }{
		{"node.key", "junk", "cannot load node.crt with node.key"},
		{"node.crt", "", "cannot load node.crt"},
		{"gossip.key", "junk", "cannot load gossip.key"},
		{"gossip.key", otherKey, "does not use the gossip key"},
	} {
		good, _ := os.ReadFile(c.file)
		putFile(t, c.file, c.text)
		expect("doctor", "failed   settings      node-1 "+c.want)
		putFile(t, c.file, string(good))
	}
	putFile(t, "gossip.key", otherKey)
	expect("keys add @gossip.key", "")
	expect("doctor", "ok       settings")
}

func TestRemovedFlagsSayWhatToDo(t *testing.T) {
	wantRefusal(t, "run --jwt-keys k", "keys=SOURCE")
	wantRefusal(t, "dev --jwt-keys k", "keys=SOURCE")
	wantRefusal(t, "config check --config "+putFile(t, filepath.Join(t.TempDir(), "c"),
		"http: 127.0.0.1:1\njwt-issuer: i keys=main.go\njwt-audience: a"), "no public signing key")
	t.Setenv("MESHNODE_OTLP_ENDPOINT", "http://collector")
	wantRefusal(t, "config check", "OTEL_EXPORTER_OTLP_ENDPOINT")
}
