package mongodb

import (
	"context"
	"strings"
	"testing"
)

func TestOpenRejectsWithoutRevealingThePassword(t *testing.T) {
	const base = "mongodb://user:secret@127.0.0.1:1/"
	for url, want := range map[string]string{
		base + "?w=1":           "option w ",
		base + "?w=0":           "option w ",
		base + "?journal=false": "option journal",
		base + "?readPreference=primaryPreferred": "option readPreference",
		base + "?readConcernLevel=local":          "option readConcernLevel",
		base + "?tlsCAFile=absent.pem":            "cannot read a file",
		base + "?maxPoolSize=secret":              "invalid URL",
		base + "admin":                            "database name",
		"mongodb://user:secret":                   "invalid URL",
		"mongodb://user:secret%zz@host":           "invalid URL",
		"mongodb://user:a@secret@host":            "ambiguous",
		"mongodb://user:1/secret@host":            "ambiguous",
		"user:secret@host":                        "must start with",
	} {
		if _, err := Open(t.Context(), Config{URL: url}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got error %v; want %q, and no password", url, err, want)
		}
	}
}

func TestDatabaseName(t *testing.T) {
	for want, cfg := range map[string]Config{
		"meshnode": {URL: "mongodb://user@127.0.0.1:1/?w=majority&journal=true&readPreference=primary", Password: "secret"},
		"url":      {URL: "mongodb://127.0.0.1:1,127.0.0.1:2/url?appName=a/b"},
		"field":    {URL: "mongodb://127.0.0.1:1/admin", Database: "field"},
	} {
		s, err := Open(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if s.Close(); s.db.Name() != want {
			t.Errorf("got database %s; want %s", s.db.Name(), want)
		}
	}
}

func TestTimeoutNamesTheUnreachableServer(t *testing.T) {
	s, err := Open(t.Context(), Config{URL: "mongodb://127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if _, err := s.Info(ctx); err == nil || !strings.Contains(err.Error(), "127.0.0.1:1 is unreachable") {
		t.Errorf("got error %v; want one that names the server", err)
	}
}
