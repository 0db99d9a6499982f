//go:build process && linux

package upgrade

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/tests/fixture"
)

const (
	projectFile = "cluster: shop\ncommand: [python3, box.py]\nlog-level: debug\n"
	hostConfig  = "production/first/meshnode.yaml"
	hostAddr    = "127.0.0.1:7101"
	hostHTTP    = "127.0.0.1:7180"
)

func TestGeneratedClustersOfEarlierReleasesStart(t *testing.T) {
	forEachRelease(t, "config", func(t *testing.T, _ release, dir string) {
		project, meshnode := unpackProject(t, dir), fixture.Meshnode(t)
		httpAddr := fixture.FreeAddr(t)
		freePorts := strings.NewReplacer(hostAddr, fixture.FreeAddr(t), hostHTTP, httpAddr)
		for _, name := range []string{hostConfig, "production/admin/addresses"} {
			writeFile(t, filepath.Join(project, name), freePorts.Replace(readFile(t, filepath.Join(project, name))))
		}
		writeFile(t, filepath.Join(project, "box.py"), readFile(t, entityfixture.Testdata("box.py")))
		cmd := exec.Command(meshnode, "run", "--config", hostConfig, "--log-format", "json")
		cmd.Dir = project
		cmd.Env = append(cmd.Environ(), "PYTHONPATH="+thisTree(t).pythonSDK)
		fixture.Launch(t, "first", cmd).AwaitLog(`"level":"debug"`, "the app is healthy")

		admin := []string{"--credentials", filepath.Join(project, "production/admin")}
		await := func(command, pattern string) {
			fixture.AwaitMatch(t, pattern, fixture.CommandOutput(t, append(strings.Fields(command), admin...)...))
		}
		await("members", `(?s)first.*exit status 0`)
		await("store init --nodes 1", `exit status 0`)
		await(`call box.Add {"n":7} --key k --id once`, `(?s)^7\n.*exit status 0`)
		await("keys list", gossipKeyID(t, filepath.Join(project, "production/secrets/gossip.key")))
		wantTokenAccepted(t, project, httpAddr)
	})
}

func TestGeneratingAgainKeepsTheClustersOfEarlierReleases(t *testing.T) {
	forEachRelease(t, "config", func(t *testing.T, _ release, dir string) {
		before, after := unpackProject(t, dir), t.TempDir()
		fixture.MustExecute(t, "cp", "-a", before+"/.", after)
		run(t, after, 0, fixture.Meshnode(t), "config generate")
		for _, name := range []string{hostConfig, "production/cluster.json"} {
			wantValuesOf(t, decodeYAML(t, readFile(t, filepath.Join(before, name))), decodeYAML(t, readFile(t, filepath.Join(after, name))))
		}
		// The keys, tokens and certificates stay.
		fixture.MustExecute(t, "diff", "--recursive", "--exclude=meshnode.yaml", "--exclude=cluster.json", "--exclude=.gitignore", before, after)
	})
}

func gossipKeyID(t *testing.T, file string) string {
	key, err := membership.ParseKey(strings.TrimSpace(readFile(t, file)))
	fixture.Must(t, err)
	return keyring.ID(key)
}

func wantTokenAccepted(t *testing.T, project, httpAddr string) {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+httpAddr+"/metrics", nil)
	fixture.Must(t, err)
	token := strings.TrimSpace(readFile(t, filepath.Join(project, "production/admin/metrics.token")))
	request.Header.Set("Authorization", "Bearer "+token)
	response, err := http.DefaultClient.Do(request)
	fixture.Must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("GET /metrics with the saved token: %s", response.Status)
	}
}

// unpackProject returns a copy of a saved project. Its certificates would expire, so it signs them again with the saved
// CA's key. Only their dates change.
func unpackProject(t *testing.T, dir string) (project string) {
	project = t.TempDir()
	unpack(t, filepath.Join(dir, "project.tar.gz"), project)
	ca, err := tls.LoadX509KeyPair(project+"/production/secrets/ca.crt", project+"/production/secrets/ca.key")
	fixture.Must(t, err)
	redated := map[string]string{}                             // by the saved text, so that the copies of ca.crt stay equal
	files, _ := filepath.Glob(project + "/production/*/*.crt") // The pattern is valid.
	for _, file := range files {
		saved := readFile(t, file)
		if redated[saved] == "" {
			redated[saved] = redate(t, saved, ca)
		}
		writeFile(t, file, redated[saved])
	}
	return project
}

func redate(t *testing.T, certificate string, ca tls.Certificate) string {
	block, _ := pem.Decode([]byte(certificate))
	cert, err := x509.ParseCertificate(block.Bytes)
	fixture.Must(t, err)
	lifetime := cert.NotAfter.Sub(cert.NotBefore)
	cert.NotBefore = time.Now().Add(-time.Hour)
	cert.NotAfter = cert.NotBefore.Add(lifetime)
	cert.ExtraExtensions = cert.Extensions
	block.Bytes, err = x509.CreateCertificate(rand.Reader, cert, ca.Leaf, cert.PublicKey, ca.PrivateKey)
	fixture.Must(t, err)
	return string(pem.EncodeToMemory(block))
}

func saveConfig(t *testing.T, r release, dir string) {
	project := t.TempDir()
	writeFile(t, filepath.Join(project, "meshnode.yaml"), projectFile)
	run(t, project, 0, r.binary(t), "config generate first="+hostAddr)
	pack(t, project, filepath.Join(dir, "project.tar.gz"))
}
