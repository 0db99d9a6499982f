//go:build long

package exact

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// harness is a separate cache with the programs built into it.
type harness struct {
	cache string

	mu    sync.Mutex
	built map[string]*Program
}

func newHarness(t *testing.T) *harness {
	return &harness{cache: t.TempDir(), built: make(map[string]*Program)}
}

// program returns the program of a main package of this module.
func (l *harness) program(t *testing.T, pkg string) *Program {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.built[pkg] == nil {
		p, err := Build(t.Context(), BuildConfig{
			Dir: filepath.Join("..", ".."), Package: pkg, Cache: l.cache, Progress: func(what string) { t.Log(what) },
		})
		if err != nil {
			t.Fatal(err)
		}
		l.built[pkg] = p
	}
	return l.built[pkg]
}

// runOutput is the outcome of a run.
type runOutput struct {
	stdout, stderr string
	err            error
}

func (l *harness) run(ctx context.Context, p *Program, cfg RunConfig) runOutput {
	var stdout, stderr bytes.Buffer
	cfg.Stdout, cfg.Stderr, cfg.Cache = &stdout, &stderr, l.cache
	err := Run(ctx, p, cfg)
	return runOutput{stdout.String(), stderr.String(), err}
}

// module is a small module that looks like this one to Build. It has the same name and one program
// that prints a text.
type module struct {
	t   *testing.T
	dir string
}

func newModule(t *testing.T) module {
	m := module{t, t.TempDir()}
	m.write("go.mod", "module "+modulePath+"\n\ngo 1.27.0\n")
	m.write("tiny/main.go", `package main

import _ "embed"

//go:embed text.txt
var text string

func main() { print(text) }
`)
	m.write("tiny/text.txt", "one")
	m.write("tiny/main_test.go", "package main\n")
	m.write("other/other.go", "package other\n")
	return m
}

func (m module) write(name, text string) {
	m.t.Helper()
	name = filepath.Join(m.dir, filepath.FromSlash(name))
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		m.t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

// build builds the program and returns how often the compiler ran.
func (m module) build(cache string) (p *Program, compiled int, err error) {
	p, err = Build(m.t.Context(), BuildConfig{
		Dir: m.dir, Package: "./tiny", Cache: cache, Progress: func(string) { compiled++ },
	})
	return p, compiled, err
}
