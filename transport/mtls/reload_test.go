package mtls_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/certs"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
)

// TestInvalidReloadKeepsCredentials checks that invalid credentials are logged once and counted
// once, and that the old ones stay until valid ones come.
func TestInvalidReloadKeepsCredentials(t *testing.T) {
	dir, ca, other := t.TempDir(), testca.New(t), testca.New(t)
	f := testca.NewFiles(dir, "a")
	f.Trust(t, ca)
	f.Issue(t, ca, "a")
	var log testkit.Log
	x := f.TLS(t, zerolog.New(&log))
	if err := mtls.RequireName(x, "a"); err != nil {
		t.Fatal(err)
	}
	reload := func() { // waits for the clock to pass Recheck, which takes a tick on Windows
		for start := time.Now(); time.Since(start) == 0; {
		}
		x.Own()
	}
	good := x.Own()
	expired := func() {
		pair, err := ca.IssueNodeAt("a", time.Now().Add(-time.Hour), time.Now().Add(-time.Minute))
		if err = errors.Join(err, pair.WriteFiles(f.Cert, f.Key, true)); err != nil {
			t.Fatal(err)
		}
	}
	for n, c := range []struct {
		change func()
		want   string
	}{
		{func() { testca.Replace(t, f.Key, []byte("garbage")) }, "a.key"},
		{func() { testca.Replace(t, f.Cert, nil) }, "a.crt"},
		{func() { _ = os.Remove(f.Cert) }, "a.crt"},
		{func() { testca.Replace(t, f.Cert, bytes.Repeat([]byte("x"), 1<<20+1)) }, "longer than"},
		{func() { f.Issue(t, ca, "b") }, connerr.ErrCertificateName.Error()},
		{expired, connerr.ErrCertificateExpired.Error()},
		{func() { f.Issue(t, other, "a") }, connerr.ErrUnknownCA.Error()},
		{func() { f.Issue(t, ca, "a"); testca.Replace(t, f.CA, nil) }, "no PEM certificate"},
		{func() { testca.Replace(t, f.CA, append(ca.Pair().Cert, ca.Pair().Key...)) }, "PRIVATE KEY"},
		{func() { f.Trust(t, other) }, connerr.ErrUnknownCA.Error()},
	} {
		c.change()
		for range 3 {
			reload()
		}
		same(t, c.want+": counted", x.Stats()["tls_reloads_failed"], uint64(n)+1)
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		if last := lines[len(lines)-1]; len(lines) != n+1 || !strings.Contains(last, c.want) {
			t.Errorf("%d lines, the last %s; want %q", len(lines), last, c.want)
		}
		same(t, "what is in use", x.Own(), good)
	}
	f.Trust(t, ca)
	f.Issue(t, ca, "a")
	reload()
	reload()
	same(t, "good ones taken", x.Stats()["tls_reloads"], 1)
	same(t, "counters", fmt.Sprint(x.Stats()), "map[tls_handshakes:0 tls_handshakes_failed:0 tls_reloads:1 tls_reloads_failed:10]")
}

// TestReloadOfFutureCertificate checks that a certificate that is not valid yet is accepted when
// its time has come. The files must not be read more often than once per Recheck.
func TestReloadOfFutureCertificate(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		ca, reloads := testca.New(t), 0
		creds := ca.Credentials(t, "a")
		x, err := mtls.New(mtls.Config{Load: func() (*mtls.Credentials, error) { reloads++; return creds, nil }})
		if err != nil {
			t.Fatal(err)
		}
		for range 100 {
			x.Own()
			time.Sleep(100 * time.Millisecond)
		}
		if reloads < 9 || reloads > 11 {
			t.Errorf("%d loads within 10 s, want one a second", reloads)
		}
		pair, err := ca.IssueNodeAt("a", time.Now().Add(time.Minute), time.Now().Add(time.Hour))
		creds = ca.Parse(t, pair, err)
		for range 50 {
			time.Sleep(time.Second)
			x.Own()
		}
		same(t, "before its time", x.Own() == creds, false)
		same(t, "told", x.Stats()["tls_reloads_failed"], 1)
		time.Sleep(11 * time.Second)
		same(t, "in its time", x.Own() == creds, true)
	})
}

func TestNewRejectsInvalidCredentials(t *testing.T) {
	ca, other := testca.New(t), testca.New(t)
	pair, err := ca.IssueNodeAt("a", time.Now().Add(-time.Hour), time.Now().Add(-time.Minute))
	for what, c := range map[string]struct {
		load func() (*mtls.Credentials, error)
		want error
	}{
		"expired":      {func() (*mtls.Credentials, error) { return ca.Parse(t, pair, err), nil }, connerr.ErrCertificateExpired},
		"of no CA":     {func() (*mtls.Credentials, error) { return ca.Credentials(t, "a", other), nil }, connerr.ErrUnknownCA},
		"no file":      {mtls.CredentialFiles("no-such-file", "", ""), fs.ErrNotExist},
		"nothing":      {func() (*mtls.Credentials, error) { return &mtls.Credentials{}, nil }, nil},
		"no Load":      {nil, nil},
		"its own word": {func() (*mtls.Credentials, error) { return nil, certs.ErrExists }, certs.ErrExists},
	} {
		if _, err := mtls.New(mtls.Config{Load: c.load}); err == nil || c.want != nil && !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", what, err, c.want)
		}
	}
}

// fragile is an error whose methods panic if it is nil.
type fragile struct{ text string }

func (f *fragile) Error() string { return f.text }

// claimed claims to be a runtime.Error, but is none.
type claimed struct{ *fragile }

func (claimed) RuntimeError() {}

// TestLoadPanicsOrExits checks that handshakes continue with the old credentials, whatever Load
// does instead of returning new ones.
func TestLoadPanicsOrExits(t *testing.T) {
	t.Parallel()
	good := testca.New(t).Credentials(t, "a")
	for want, load := range map[string]func() (*mtls.Credentials, error){
		"panicked: boom":               func() (*mtls.Credentials, error) { panic("boom") },
		"panicked: runtime error":      func() (*mtls.Credentials, error) { var none *fragile; return nil, none },
		"called runtime.Goexit":        func() (*mtls.Credentials, error) { runtime.Goexit(); return nil, nil },
		"neither credentials nor":      func() (*mtls.Credentials, error) { return nil, nil },
		"PANIC=Error method":           func() (*mtls.Credentials, error) { panic(claimed{}) },
		"panicked: a value of type []": func() (*mtls.Credentials, error) { l := []any{nil}; l[0] = l; panic(l) },
	} {
		if _, err := mtls.New(mtls.Config{Load: load}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
		var calls atomic.Int64
		x, err := mtls.New(mtls.Config{Recheck: time.Nanosecond, Logger: zerolog.Nop(), Load: func() (*mtls.Credentials, error) {
			if calls.Add(1) == 1 {
				return good, nil
			}
			return load()
		}})
		if err != nil {
			t.Fatal(err)
		}
		for calls.Load() < 3 {
			if x.Own() != good {
				t.Errorf("%s: other credentials are in use", want)
			}
		}
	}
	if _, err := mtls.New(mtls.Config{Load: func() (*mtls.Credentials, error) { return nil, fs.ErrNotExist }}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the reason is lost: %v", err)
	}
}

// TestBlockedLoad checks that a Load that hangs, for example because a file server is
// gone, delays handshakes only once and briefly. The credentials that it returns in the end must
// come into use.
func TestBlockedLoad(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		ca := testca.New(t)
		first, second := ca.Credentials(t, "a"), ca.Credentials(t, "a")
		var log bytes.Buffer
		var calls atomic.Int64
		release := make(chan struct{})
		x, err := mtls.New(mtls.Config{Recheck: time.Second, Logger: zerolog.New(&log), Load: func() (*mtls.Credentials, error) {
			if calls.Add(1) == 1 {
				return first, nil
			}
			<-release
			return second, nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for range 10 {
			time.Sleep(2 * time.Second)
			if x.Own() != first {
				t.Fatal("other credentials are in use")
			}
		}
		if waited := time.Since(began) - 20*time.Second; waited > time.Second || calls.Load() != 2 {
			t.Errorf("handshakes were held up for %v by %d loads", waited, calls.Load()-1)
		}
		if lines := strings.Count(log.String(), "credentials is slow"); lines != 1 {
			t.Errorf("it says so %d times:\n%s", lines, log.String())
		}
		close(release)
		synctest.Wait()
		if x.Own() != second {
			t.Error("what was loaded in the end is not in use")
		}
	})
}

// same fails the test unless got equals want.
func same[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}
