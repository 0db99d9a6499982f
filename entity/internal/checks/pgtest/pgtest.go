//go:build unix

// Package pgtest runs private PostgreSQL servers and PgBouncers for tests, on loopback. It needs
// Debian's packages postgresql and pgbouncer, or their programs in PATH. Under root, the programs
// run as the user postgres. Everything is stopped and deleted when the test that started it ends.
package pgtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// Password is that of the superuser postgres. URLs omit it.
const Password = "pgtest-s3cret"

// Server is a PostgreSQL server. It keeps its port and data across restarts. The methods that start
// or stop it must not run concurrently.
type Server struct {
	Port int
	Data string // the data directory
	t    testing.TB
	proc *process
}

// Start creates a database cluster and starts its server. Each setting is a line of
// postgresql.conf, such as "synchronous_commit = off".
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	s := newServer(t)
	password := filepath.Join(filepath.Dir(s.Data), "password")
	writeFile(t, password, Password)
	run(t, "initdb", "-D", s.Data, "-U", "postgres", "--auth=scram-sha-256", "--pwfile", password, "--no-sync", "--locale=C", "-E", "UTF8")
	s.Configure(append([]string{"listen_addresses = '127.0.0.1'", "unix_socket_directories = ''", "max_connections = 200"}, settings...)...)
	s.Start()
	return s
}

func newServer(t testing.TB) *Server {
	s := &Server{Port: freePort(t), Data: filepath.Join(tempDir(t), "data"), t: t}
	t.Cleanup(func() { s.proc.stop(syscall.SIGQUIT) })
	return s
}

// Configure appends lines to postgresql.conf. They apply from the next start.
func (s *Server) Configure(settings ...string) {
	path := filepath.Join(s.Data, "postgresql.conf")
	old, err := os.ReadFile(path)
	check(s.t, err)
	writeFile(s.t, path, string(old)+strings.Join(settings, "\n")+"\n")
}

// URL returns the URL of the database postgres, without the password.
func (s *Server) URL() string { return url(s.Port) }

func url(port int) string {
	return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable", port)
}

// Start starts a stopped server, and waits until it accepts connections.
func (s *Server) Start() {
	s.t.Helper()
	s.proc = start(s.t, filepath.Dir(s.Data), "postgres", "-D", s.Data, "-p", strconv.Itoa(s.Port))
	s.proc.await(s.t, s.URL())
}

// Stop shuts the server down cleanly, and aborts its sessions.
func (s *Server) Stop() { s.proc.stop(syscall.SIGINT) }

// Kill crashes the server: its processes exit at once, and the next start recovers from the WAL.
// It uses SIGQUIT because SIGKILL would orphan the backends and leak their shared memory.
func (s *Server) Kill() { s.proc.stop(syscall.SIGQUIT) }

// Freeze suspends all processes of the server, until thaw is called or the test ends. It needs pgrep.
func (s *Server) Freeze() (thaw func()) {
	s.t.Helper()
	pids := []int{s.proc.cmd.Process.Pid}
	signal := func(signal syscall.Signal) {
		for _, pid := range pids {
			_ = syscall.Kill(pid, signal) // a backend may have exited
		}
	}
	thaw = sync.OnceFunc(func() { signal(syscall.SIGCONT) })
	s.t.Cleanup(thaw)
	signal(syscall.SIGSTOP)
	children, err := exec.Command("pgrep", "-P", strconv.Itoa(pids[0])).Output() // each has its own process group
	check(s.t, err)
	for child := range strings.FieldsSeq(string(children)) {
		pid, err := strconv.Atoi(child)
		check(s.t, err)
		pids = append(pids, pid)
	}
	signal(syscall.SIGSTOP)
	return thaw
}

// Restart is Stop followed by Start.
func (s *Server) Restart() {
	s.t.Helper()
	s.Stop()
	s.Start()
}

// Connect returns a superuser's connection, which the caller must close.
func (s *Server) Connect() *pgx.Conn {
	s.t.Helper()
	conn, err := connect(s.URL())
	check(s.t, err)
	return conn
}

func connect(url string) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return pgx.Connect(ctx, url+"&default_query_exec_mode=simple_protocol&password="+Password)
}

// Query runs SQL statements on a new connection. It returns the first value of the last one's
// result as text, or "" if there is none.
func (s *Server) Query(sql string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn := s.Connect()
	defer conn.Close(ctx)
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
	if rows := results[len(results)-1].Rows; len(rows) > 0 && len(rows[0]) > 0 {
		return string(rows[0][0])
	}
	return ""
}

// Await waits until Query returns "t".
func (s *Server) Await(sql string) {
	s.t.Helper()
	for end := time.Now().Add(timeout); s.Query(sql) != "t"; time.Sleep(poll) {
		if time.Now().After(end) {
			s.t.Fatalf("%s: still false after %v", sql, timeout)
		}
	}
}

// Set changes a setting of the running server, and waits until new sessions have it.
func (s *Server) Set(name, value string) {
	s.t.Helper()
	s.Query(fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value))
	s.Query("SELECT pg_reload_conf()")
	s.Await(fmt.Sprintf("SELECT current_setting('%s') = '%s'", name, value))
}

// Backup returns a stopped server with a physical copy of the data, and a port of its own.
func (s *Server) Backup() *Server {
	s.t.Helper()
	return s.backup()
}

func (s *Server) backup(flags ...string) *Server {
	b := newServer(s.t)
	run(s.t, "pg_basebackup", append(flags, "-D", b.Data, "-d", s.URL()+"&password="+Password, "--checkpoint=fast", "--no-sync")...)
	return b
}

// Standby starts a synchronous standby. From then on, commits on s wait for it.
func (s *Server) Standby() *Server {
	s.t.Helper()
	b := s.backup("--write-recovery-conf")
	b.Start()
	s.Set("synchronous_standby_names", "*")
	s.Await("SELECT count(*) > 0 FROM pg_stat_replication WHERE sync_state = 'sync'")
	return b
}

// Promote makes a standby a primary.
func (s *Server) Promote() {
	s.t.Helper()
	s.Await("SELECT pg_promote(wait => false)") // a query that waits holds a snapshot, which can block the replay
	s.Await("SELECT NOT pg_is_in_recovery()")
}

// Bouncer starts a PgBouncer in transaction mode in front of s, and returns its URL, without the
// password.
func (s *Server) Bouncer() string {
	s.t.Helper()
	dir := tempDir(s.t)
	port := freePort(s.t)
	writeFile(s.t, filepath.Join(dir, "users"), fmt.Sprintf("%q %q\n", "postgres", Password))
	writeFile(s.t, filepath.Join(dir, "pgbouncer.ini"), fmt.Sprintf(`[databases]
* = host=127.0.0.1 port=%d
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = scram-sha-256
auth_file = users
pool_mode = transaction
max_client_conn = 1000
server_round_robin = 1
server_login_retry = 1
`, s.Port, port))
	p := start(s.t, dir, "pgbouncer", "pgbouncer.ini")
	s.t.Cleanup(func() { p.stop(syscall.SIGKILL) })
	p.await(s.t, url(port))
	return url(port)
}
