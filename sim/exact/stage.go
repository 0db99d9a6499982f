package exact

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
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
const sockaddrMod = "module " + sockaddrModule + "\n\ngo 1.27.0\n"

// withSockaddr returns a go.mod that uses the replacement in a directory of its module.
func withSockaddr(goMod []byte, dir string) []byte {
	return fmt.Appendf(goMod, "\nreplace %s => %q\n", sockaddrModule, "./"+dir)
}

// buildFlags are the flags of go build. They are part of the hash.
var buildFlags = []string{"-trimpath", "-buildvcs=false", "-ldflags=-s -w"}

// sources are the files that a program consists of, besides the modules whose content go.sum fixes.
type sources struct {
	folder    string            // of the main package's module, in a checkout
	pkg       string            // the main package, as in BuildConfig
	goVersion string            // version of the go command
	files     map[string]string // from a slash-separated name in a checkout to the file's location
}

// listedPackage holds the fields of `go list -json` that collect needs.
type listedPackage struct {
	Dir, ImportPath string
	Module          *listedModule
	GoFiles, SFiles, HFiles,
	EmbedFiles []string
}

type listedModule struct {
	Path, Dir string
	Main      bool
	Replace   *struct{ Version string } // empty for a directory
}

// isEditable reports whether go.sum does not fix m's content: m is the main module, or the root module replaced by a directory.
func (m *listedModule) isEditable() bool {
	if m == nil {
		return false
	}
	isDirectory := m.Replace != nil && m.Replace.Version == ""
	return m.Main || m.Path == modulePath && isDirectory
}

// collect finds the source files of all editable packages that pkg depends on. dir is the root of module.
func collect(ctx context.Context, dir, module, pkg string) (*sources, error) {
	version, err := goCommand(ctx, dir, "env", "GOVERSION")
	if err != nil {
		return nil, err
	}
	s := &sources{folder: folderOf(module), pkg: pkg, goVersion: strings.TrimSpace(string(version)), files: map[string]string{}}
	list, err := goCommand(ctx, dir, "list", "-deps", "-json=Dir,ImportPath,Module,GoFiles,SFiles,HFiles,EmbedFiles", pkg)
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
		if p.Module.isEditable() {
			s.add(folderOf(p.Module.Path), p.Module.Dir, "go.mod", "go.sum")
			s.add(folderOf(p.ImportPath), p.Dir, slices.Concat(p.GoFiles, p.SFiles, p.HFiles, p.EmbedFiles)...)
		}
	}
	root := moduleDir(ctx, dir, modulePath)
	if root == "" {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%w: %s does not require %s", ErrNoSource, module, modulePath))
	}
	stub, err := fs.Glob(os.DirFS(root), sockaddrDir+"/*.go")
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	s.add(s.folder, root, stub...) // The replace directive is relative to the main module, so the stub goes there.
	return s, nil
}

// add records files of dir, which belong into a folder of the copy.
func (s *sources) add(folder, dir string, names ...string) {
	for _, name := range names {
		s.files[path.Join(folder, name)] = filepath.Join(dir, name)
	}
}

// hash returns the cache key: a hash of the Go version, the build flags and all source files.
func (s *sources) hash() (string, error) {
	sum := sha256.New()
	fmt.Fprintf(sum, "%q\n%q\n%q\n%q\n", s.goVersion, s.folder, s.pkg, buildFlags)
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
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
	data, err := os.ReadFile(s.files[name])
	if err != nil && !(path.Base(name) == "go.sum" && errors.Is(err, os.ErrNotExist)) {
		return nil, fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	return data, nil
}

// copyTo copies the sources to dir in the layout of a checkout, so that a nested module's replace directive names the
// copy. In the main package's module, sockaddr replaces the module that does not compile.
func (s *sources) copyTo(dir string) error {
	for name := range s.files {
		data, err := s.read(name)
		if err != nil {
			return err
		}
		if name == path.Join(s.folder, "go.mod") {
			data = withSockaddr(data, sockaddrDir)
		}
		if err := writeFile(filepath.Join(dir, name), data); err != nil {
			return err
		}
	}
	return writeFile(filepath.Join(dir, s.folder, sockaddrDir, "go.mod"), []byte(sockaddrMod))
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
