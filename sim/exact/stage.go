package exact

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The module that does not compile for wasip1, and the directory of its replacement.
const (
	sockaddrModule = "github.com/hashicorp/go-sockaddr"
	sockaddrDir    = "sim/exact/sockaddr"
)

// sockaddrMod is the go.mod of the replacement.
const sockaddrMod = "module " + sockaddrModule + "\n\ngo 1.26.0\n"

// withSockaddr returns a go.mod that uses the replacement in a directory of its module.
func withSockaddr(goMod []byte, dir string) []byte {
	return fmt.Appendf(goMod, "\nreplace %s => %q\n", sockaddrModule, "./"+dir)
}

// buildFlags are the flags of go build. They are part of the hash.
var buildFlags = []string{"-trimpath", "-buildvcs=false", "-ldflags=-s -w"}

type sources struct {
	root      string
	pkg       string   // the main package, as in BuildConfig
	goVersion string   // version of the go command
	files     []string // files of this module; slash-separated, relative to root, sorted
}

// listedPackage holds the fields of `go list -json` that collect needs.
type listedPackage struct {
	Dir    string
	Module *struct{ Main bool }
	GoFiles, SFiles, HFiles,
	EmbedFiles []string
}

// collect finds the source files of all packages of this module that pkg depends on.
func collect(ctx context.Context, root, pkg string) (*sources, error) {
	version, err := goCommand(ctx, root, "env", "GOVERSION")
	if err != nil {
		return nil, err
	}
	s := &sources{root: root, pkg: pkg, goVersion: strings.TrimSpace(string(version))}
	list, err := goCommand(ctx, root, "list", "-deps", "-json=Dir,Module,GoFiles,SFiles,HFiles,EmbedFiles", pkg)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBuild, err)
	}
	for decoder := json.NewDecoder(bytes.NewReader(list)); ; {
		var p listedPackage
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("%w: go list: %w", ErrBuild, err)
		}
		if p.Module == nil || !p.Module.Main {
			continue
		}
		folder, err := filepath.Rel(root, p.Dir)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrBuild, err)
		}
		for _, name := range slices.Concat(p.GoFiles, p.SFiles, p.HFiles, p.EmbedFiles) {
			s.files = append(s.files, filepath.ToSlash(filepath.Join(folder, name)))
		}
	}
	stub, err := fs.Glob(os.DirFS(root), sockaddrDir+"/*.go")
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	s.files = append(s.files, stub...)
	slices.Sort(s.files)
	s.files = slices.Compact(s.files)
	return s, nil
}

// modFiles returns the names of the module's files outside its packages.
func modFiles() []string { return []string{"go.mod", "go.sum"} }

// hash returns the cache key: a hash of the Go version, the build flags and all source files.
func (s *sources) hash() (string, error) {
	sum := sha256.New()
	fmt.Fprintf(sum, "%q\n%q\n%q\n", s.goVersion, s.pkg, buildFlags)
	for _, name := range slices.Concat(modFiles(), s.files) {
		data, err := s.read(name)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(sum, "%q %d\n", name, len(data))
		sum.Write(data)
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}

// read reads a source file. A missing go.sum counts as empty, because a module without dependencies
// has none.
func (s *sources) read(name string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(s.root, filepath.FromSlash(name)))
	if err != nil && !(name == "go.sum" && errors.Is(err, os.ErrNotExist)) {
		return nil, fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	return data, nil
}

// copyTo copies the sources to dir as a module, in which sockaddr replaces the module that does not
// compile.
func (s *sources) copyTo(dir string) error {
	for _, name := range slices.Concat(modFiles(), s.files) {
		data, err := s.read(name)
		if err != nil {
			return err
		}
		if name == "go.mod" {
			data = withSockaddr(data, sockaddrDir)
		}
		if err := writeFile(filepath.Join(dir, filepath.FromSlash(name)), data); err != nil {
			return err
		}
	}
	return writeFile(filepath.Join(dir, filepath.FromSlash(sockaddrDir), "go.mod"), []byte(sockaddrMod))
}

func writeFile(name string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return fmt.Errorf("%w: %w", ErrCache, err)
	}
	if err := os.WriteFile(name, data, 0o600); err != nil {
		return fmt.Errorf("%w: %w", ErrCache, err)
	}
	return nil
}
