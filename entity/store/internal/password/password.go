// Package password follows a database password in a file through its rotations.
package password

import (
	"fmt"
	"strings"
	"sync"

	"github.com/meshnode/meshnode/internal/base/textfile"
)

// MaxLogins limits the logins for one connection. It allows both passwords, and then the first one again, because the database
// may change to that password between the other two logins.
const MaxLogins = 3

// File supplies the password for each new connection. It also remembers the previous password, so an operator may change the
// file before the database. It is safe for concurrent use.
//
// Invariant: either preferred or fallback is the latest password that was read from the file.
type File struct {
	path string

	mu        sync.Mutex
	latest    string
	preferred string
	fallback  string // empty until the file changes
}

// Open fails if the file is unreadable or empty.
func Open(path string) (*File, error) {
	password, err := read(path)
	if err != nil {
		return nil, err
	}
	return &File{path: path, latest: password, preferred: password}, nil
}

func read(path string) (string, error) {
	text, err := textfile.Read(path)
	password := strings.TrimRight(string(text), "\r\n")
	if err == nil && password == "" {
		err = fmt.Errorf("the password file %s is empty", path)
	}
	return password, err
}

// Get returns the password to try. It ignores a file that is missing or empty, as during its replacement.
func (f *File) Get() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	password, err := read(f.path)
	if err != nil || password == f.latest {
		return f.preferred
	}
	f.latest = password
	f.fallback = f.preferred
	f.preferred = password
	return password
}

// Reject records that the server has rejected a password. It reports whether Get now returns another one. f may be nil.
func (f *File) Reject(password string) bool {
	if f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if password == f.preferred && f.fallback != "" {
		f.preferred, f.fallback = f.fallback, f.preferred
	}
	return password != f.preferred
}
