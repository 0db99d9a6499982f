//go:build process

package postgres

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestRoleChangesBetweenTheTwoLogins(t *testing.T) {
	db := pgtest.Start(t)
	open(t, db.URL(), "")
	db.Query("CREATE ROLE app LOGIN SUPERUSER PASSWORD 'one'")
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	wantError(t, err, nil)
	defer proxy.Close()
	go func() {
		for login := 1; ; login++ {
			client, err := proxy.Accept()
			if err != nil {
				return
			}
			if login == 2 {
				db.Query("ALTER ROLE app PASSWORD 'two'")
			}
			server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", db.Port))
			if err != nil {
				t.Error(err)
				return
			}
			go func() { _, _ = io.Copy(server, client); server.Close() }()
			go func() { _, _ = io.Copy(client, server); client.Close() }()
		}
	}()
	file := filepath.Join(t.TempDir(), "password")
	wantError(t, os.WriteFile(file, []byte("one"), 0o600), nil)
	s, err := newStore(t.Context(), Config{URL: "postgres://app@" + proxy.Addr().String() + "/postgres?sslmode=disable", PasswordFile: file})
	wantError(t, err, nil)
	defer s.Close()
	wantError(t, os.WriteFile(file, []byte("two"), 0o600), nil)
	wantError(t, s.Ping(t.Context()), nil)
}

func TestNewConnectionsPresentTheCurrentCertificate(t *testing.T) {
	db := pgtest.Start(t)
	open(t, db.URL(), "").Close()
	dir := t.TempDir()
	sh := func(script string) {
		t.Helper()
		if out, err := exec.Command("sh", "-ec", script, "sh", db.Data, dir).CombinedOutput(); err != nil {
			t.Fatal(err, string(out))
		}
	}
	issue := func(days string) {
		sh(`openssl req -newkey rsa:2048 -nodes -subj /CN=app -keyout "$2/client.key" |
			openssl x509 -req -days ` + days + ` -CA "$1/server.crt" -CAkey "$1/server.key" -out "$2/client.crt"`)
	}
	sh(`cd "$1"
		openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout server.key -out server.crt
		chown --reference . server.*
		printf 'hostssl all app 127.0.0.1/32 cert\nhost all postgres 127.0.0.1/32 scram-sha-256\n' >pg_hba.conf`)
	db.Query("CREATE ROLE app LOGIN SUPERUSER")
	db.Configure("ssl = on", "ssl_ca_file = 'server.crt'")
	db.Restart()

	issue("1")
	const url = "postgres://app@127.0.0.1:%d/postgres?sslmode=verify-ca&sslrootcert=%s/server.crt&sslcert=%s/client.crt&sslkey=%[3]s/client.key"
	s, err := newStore(t.Context(), Config{URL: fmt.Sprintf(url, db.Port, db.Data, dir)})
	wantError(t, err, nil)
	defer s.Close()
	wantError(t, s.Ping(t.Context()), nil)

	issue("-1")
	s.pool.Reset()
	// In TLS 1.3, the client's handshake ends before the server has checked the certificate. If the server closes the
	// connection before the client's first write, that write fails, and pgx never reads the alert.
	testkit.Eventually(t, testkit.Timeout, "a login reads the server's answer", func() bool {
		err = s.Ping(t.Context())
		return !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE)
	})
	wantError(t, err, store.ErrUnauthenticated)
	issue("1")
	wantError(t, s.Ping(t.Context()), nil)

	sh(`rm "$1/server.crt"`) // The previous contents stay in use.
	s.pool.Reset()
	wantError(t, s.Ping(t.Context()), nil)
}
