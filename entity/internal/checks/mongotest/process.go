package mongotest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/internal/base/freeport"
)

const (
	timeout = 3 * time.Minute
	poll    = 100 * time.Millisecond
)

// TB is the part of testing.TB that the package needs.
type TB interface {
	Fatal(args ...any)
	Cleanup(func())
}

// Scope is a TB for TestMain and for programs, which must defer Close. Its Fatal panics.
type Scope struct{ cleanups []func() }

func (s *Scope) Fatal(args ...any) { panic(fmt.Sprint(args...)) }
func (s *Scope) Cleanup(f func())  { s.cleanups = append(s.cleanups, f) }

// Close stops the servers and deletes their data.
func (s *Scope) Close() {
	for _, f := range slices.Backward(s.cleanups) {
		f()
	}
	s.cleanups = nil
}

func check(t TB, err error) {
	if err != nil {
		t.Fatal(err)
	}
}

// retry calls f until it succeeds.
func retry(t TB, what string, f func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for err := f(ctx); err != nil; err = f(ctx) {
		if time.Sleep(poll); ctx.Err() != nil {
			t.Fatal(fmt.Errorf("%s: %w", what, err))
		}
	}
}

func connect(t TB, url string) *mongo.Client {
	client, err := mongo.Connect(options.Client().ApplyURI(url).SetServerSelectionTimeout(5 * time.Second))
	check(t, err)
	t.Cleanup(func() {
		// Disconnect would wait for a killed server, to end its sessions.
		ctx, cancel := context.WithTimeout(context.Background(), poll)
		defer cancel()
		_ = client.Disconnect(ctx)
	})
	return client
}

// admin runs a command, given as alternating names and values, on the database admin.
func admin(ctx context.Context, client *mongo.Client, pairs ...any) *mongo.SingleResult {
	var command bson.D
	for pair := range slices.Chunk(pairs, 2) {
		command = append(command, bson.E{Key: pair[0].(string), Value: pair[1]})
	}
	return client.Database("admin").RunCommand(ctx, command)
}

// Server is a mongod or mongos. It keeps its address and data across restarts. Start and Kill must
// not run concurrently with other methods of the server or its replica set.
type Server struct {
	Addr    string
	Client  *mongo.Client // connected to this server alone
	Process *os.Process
	t       TB
	dir     string
	command []string
	exited  chan struct{}
}

// launch starts a server without waiting for it.
func launch(t TB, program string, flags ...string) *Server {
	dir, err := os.MkdirTemp("", "mongotest")
	check(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	var reserved freeport.Set
	t.Cleanup(reserved.Release)
	addr, err := reserved.Reserve(context.Background())
	check(t, err)
	s := &Server{Addr: addr.String(), t: t, dir: dir}
	s.command = append([]string{
		filepath.Join(os.Getenv("MONGODB_BIN"), program),
		"--bind_ip=127.0.0.1", fmt.Sprint("--port=", addr.Port()), "--nounixsocket", "--quiet", "--slowms=5000",
		"--networkMessageCompressors=disabled",
		"--setParameter=diagnosticDataCollectionEnabled=false", "--setParameter=enableTestCommands=1",
	}, flags...)
	if program == "mongod" {
		s.command = append(s.command, "--dbpath", dir, "--wiredTigerCacheSizeGB=0.5")
	}
	s.spawn()
	t.Cleanup(s.Kill)
	s.Client = connect(t, s.URL()+"?directConnection=true")
	return s
}

func (s *Server) spawn() {
	log, err := os.Create(filepath.Join(s.dir, "log"))
	check(s.t, err)
	defer log.Close()
	cmd := exec.Command(s.command[0], s.command[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = log, log, exitWithParent()
	if err := cmd.Start(); err != nil {
		s.t.Fatal(fmt.Errorf("%w; set MONGODB_BIN to the directory of mongod and mongos", err))
	}
	exited := make(chan struct{})
	s.Process = cmd.Process
	s.exited = exited
	go func() {
		_ = cmd.Wait()
		close(exited)
	}()
}

func (s *Server) running() bool {
	select {
	case <-s.exited:
		return false
	default:
		return true
	}
}

func (s *Server) await() {
	retry(s.t, "start "+s.command[0], func(ctx context.Context) error {
		if !s.running() {
			log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
			s.t.Fatal(fmt.Errorf("%v exited:\n%s", s.command, log[max(0, len(log)-8000):]))
		}
		return admin(ctx, s.Client, "hello", 1).Err()
	})
}

// URL names this server alone. It ends with a slash.
func (s *Server) URL() string { return "mongodb://" + s.Addr + "/" }

// Start starts a killed server, and waits until it accepts connections.
func (s *Server) Start() {
	s.spawn()
	s.await()
}

// Kill crashes the server.
func (s *Server) Kill() {
	_ = s.Process.Kill()
	<-s.exited
}
