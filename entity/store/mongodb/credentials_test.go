//go:build process

package mongodb

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
)

func (d deployment) testPasswordRotation(t *testing.T) {
	db := d.create(t, newStore).db
	command(t, db, "createUser", "user", "pwd", "one", "roles", bson.A{"readWrite"})
	file := filepath.Join(t.TempDir(), "password")
	wantError(t, os.WriteFile(file, []byte("one"), 0o600), nil)
	url := strings.Replace(d.url, "//", "//user@", 1) + db.Name() + "?maxIdleTimeMS=1" // so each step connects again
	s, err := newStore(t.Context(), Config{URL: url, PasswordFile: file})
	wantError(t, err, nil)
	defer s.Close()
	for _, step := range []struct {
		inFile, inDatabase, mechanism string
		want                          error
	}{
		{"two", "one", "SCRAM-SHA-256", nil},
		{"two", "two", "SCRAM-SHA-256", nil},
		{"three", "three", "SCRAM-SHA-1", nil},
		{"three", "four", "SCRAM-SHA-256", store.ErrUnauthenticated},
		{"four", "four", "SCRAM-SHA-256", nil},
	} {
		wantError(t, os.WriteFile(file, []byte(step.inFile), 0o600), nil)
		command(t, db, "updateUser", "user", "pwd", step.inDatabase, "mechanisms", bson.A{step.mechanism})
		if err := s.Ping(t.Context()); !errors.Is(err, step.want) {
			t.Fatalf("%+v: %v", step, err)
		}
	}
}
