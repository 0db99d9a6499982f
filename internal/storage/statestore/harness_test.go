package statestore

import (
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// childEnv makes the test binary act as the child that TestKill kills. See crash_test.go.
const childEnv = "LEDGER_TEST_CHILD"

func TestMain(m *testing.M) {
	if path := os.Getenv(childEnv); path != "" {
		os.Exit(child(path))
	}
	os.Exit(testkit.Run(m, time.Second))
}

// open opens a state store and closes it at the end of the test if it is still open.
func open(t testing.TB, path string, cfg Config) *Store {
	t.Helper()
	l, err := Open(path, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// fresh opens a new state store that holds partitions 0 to n-1 with epoch 1.
func fresh(t testing.TB, n int, cfg Config) *Store {
	t.Helper()
	l := open(t, filepath.Join(t.TempDir(), "store"), cfg)
	check(t, l.Claim(t.Context(), upTo(n), 1))
	return l
}

func reopen(t testing.TB, l *Store) *Store {
	t.Helper()
	check(t, l.Close())
	return open(t, l.path, l.cfg)
}

func upTo(n int) []uint64 {
	out := make([]uint64, n)
	for i := range out {
		out[i] = uint64(i)
	}
	return out
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantErr(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error %v, want %v", err, want)
	}
}

func same[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

// call returns a call whose hash is derived from its ID.
func call(p uint64, id string) Call {
	return Call{Partition: p, ID: id, Hash: md5.Sum([]byte(id)), Expires: time.Now().Add(time.Hour)}
}

var accounts = []byte("accounts")

// add returns a run that adds n to a counter of the application and replies with the counter's name
// and new value.
func add(name string, n int) func(*Tx) ([]byte, error) {
	return func(tx *Tx) ([]byte, error) {
		b := tx.Bucket(accounts)
		now := number(b.Get([]byte(name))) + n
		err := b.Put([]byte(name), fmt.Append(nil, now))
		return fmt.Appendf(nil, "%s=%d", name, now), err
	}
}

func number(b []byte) int {
	n := 0
	_, _ = fmt.Sscan(string(b), &n)
	return n
}

// do makes a call that must succeed.
func do(t testing.TB, l *Store, c Call, run func(*Tx) ([]byte, error)) (reply string, dup bool) {
	t.Helper()
	b, dup, err := l.Do(context.Background(), c, run)
	check(t, err)
	return string(b), dup
}

// state returns the application's state of a partition as text.
func state(t testing.TB, l *Store, p uint64) string {
	t.Helper()
	var out []string
	check(t, l.View(p, func(tx *Tx) error {
		for k, v := range tx.Bucket(accounts).From(nil) {
			out = append(out, fmt.Sprintf("%s=%s", k, v))
		}
		return nil
	}))
	return strings.Join(out, " ")
}
