package postgres

import (
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 20*time.Second)) }

func TestOpenRejectsInvalidConfigWithoutShowingPassword(t *testing.T) {
	configs := []Config{{Schema: `a"b`}, {Schema: "pg_x"}, {Schema: strings.Repeat("a", 64)}}
	for _, url := range []string{
		"mysql://u:hunter2@127.0.0.1/db",
		"u:hunter2@127.0.0.1/db",
		"host=127.0.0.1 password=hunter2",
		"postgres://u:hunter2",
		"postgres://u:hunter2@127.0.0.1:port/db",
		"postgres://u:hunter2%zz@127.0.0.1/db",
		"postgres://u:hunter2@[::1/db",
		"postgres://u:12/hunter2@127.0.0.1/db",
		"postgres://u:12?hunter2@127.0.0.1/db",
		"postgres://u:x@hunter2@127.0.0.1/db",
		"postgres://127.0.0.1/db?password=hunter2&sslmode=sometimes",
		"postgres://127.0.0.1/db?password=hunter2&pool_max_conns=0",
		"postgres://u:hunter2@127.0.0.1/db?sslmode=verify-full&sslrootcert=absent.pem",
	} {
		configs = append(configs, Config{URL: url})
	}
	for _, cfg := range configs {
		_, err := Open(t.Context(), cfg)
		if err == nil {
			t.Errorf("%+v: no error", cfg)
		}
		for ; err != nil; err = errors.Unwrap(err) {
			if strings.Contains(fmt.Sprintf("%v %#v", err, err), "hunter2") {
				t.Errorf("%+v: %v", cfg, err)
			}
		}
	}
}

func TestPasswordFromEnvironmentIsSentButNotReported(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	received := make(chan string, 1)
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		_ = l.Close()
		server := pgproto3.NewBackend(conn, conn)
		_, _ = server.ReceiveStartupMessage()
		server.Send(&pgproto3.AuthenticationCleartextPassword{})
		_ = server.Flush()
		msg, _ := server.Receive()
		received <- fmt.Sprint(msg)
	}()
	t.Setenv("PGPASSWORD", "hunter2")
	var log testkit.Log
	s, err := Open(t.Context(), Config{URL: "postgres://u@" + l.Addr().String() + "/db?sslmode=disable", Logger: zerolog.New(&log)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	err = s.Ping(t.Context())
	if got := testkit.Await(t, testkit.Timeout, "the password", received); !strings.Contains(got, "hunter2") {
		t.Errorf("the server received %s", got)
	}
	testkit.Eventually(t, testkit.Timeout, "the pruner's warning", func() bool { return strings.Contains(log.String(), "cannot prune") })
	if !errors.Is(err, store.ErrUnavailable) || strings.Contains(err.Error()+log.String(), "hunter2") {
		t.Errorf("error %v, log %s", err, log.String())
	}
}

func TestSplitRounds(t *testing.T) {
	change := func(key string, op store.Op) store.Txn {
		return store.Txn{Changes: []store.Change{{Entity: store.EntityID{Key: key}, Op: op}}}
	}
	timer := func(id, key string) store.Txn {
		return store.Txn{Send: []store.Message{{ID: id, Target: store.EntityID{Key: key}, Timer: id}}}
	}
	body := make([]byte, maxBytes/5)
	var large []store.Txn
	for i := range 5 {
		large = append(large, store.Txn{Send: []store.Message{{ID: fmt.Sprint(i), Body: body}}})
	}
	for name, c := range map[string]struct {
		txns []store.Txn
		want [][]int
	}{
		"independent":       {[]store.Txn{change("a", store.Put), change("b", store.Put), timer("1", "a"), timer("2", "a")}, [][]int{{0, 1, 2, 3}}},
		"checks of one key": {[]store.Txn{change("a", store.Check), change("a", store.Check), change("a", store.Put), change("a", store.Check), change("b", store.Put)}, [][]int{{0, 1, 4}, {2}, {3}}},
		"timer and delete":  {[]store.Txn{timer("1", "a"), change("a", store.Delete), timer("2", "a")}, [][]int{{0}, {1}, {2}}},
		"one message":       {[]store.Txn{timer("1", "a"), {Updates: []store.Update{{ID: "1"}}}, {Remove: []store.MessageID{{ID: "1"}}}}, [][]int{{0}, {1}, {2}}},
		"size":              {large, [][]int{{0, 1, 2, 3}, {4}}},
	} {
		if got := splitRounds(c.txns, make([]store.Outcome, len(c.txns))); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %v; want %v", name, got, c.want)
		}
	}
}
