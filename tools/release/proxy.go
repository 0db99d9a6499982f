package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	modzip "golang.org/x/mod/zip"
)

const (
	rootModule   = "github.com/meshnode/meshnode"
	entityDir    = "entity"
	entityModule = rootModule + "/" + entityDir
)

// moduleFile is a file in the archive of a module.
type moduleFile struct {
	name, source string
	data         []byte // replaces the source's content, unless it is nil
}

func (f moduleFile) Path() string { return f.name }

func (f moduleFile) Lstat() (fs.FileInfo, error) {
	info, err := os.Lstat(f.source)
	if err != nil || f.data == nil {
		return info, err
	}
	return resized{info, int64(len(f.data))}, nil
}

// resized describes a file with new content. Package zip rejects a file that is longer than its size.
type resized struct {
	fs.FileInfo
	size int64
}

func (r resized) Size() int64 { return r.size }

func (f moduleFile) Open() (io.ReadCloser, error) {
	if f.data != nil {
		return io.NopCloser(bytes.NewReader(f.data)), nil
	}
	return os.Open(f.source)
}

// writeProxy writes both modules of the working tree into a module proxy, as the two tags of a release publish them.
func writeProxy(dir string) error {
	project, err := readPyproject()
	if err != nil {
		return err
	}
	committed, err := commitTime()
	if err != nil {
		return fmt.Errorf("read the commit's time; build in a Git clone: %w", err)
	}
	p := proxy{dir: dir, version: "v" + project.Version, committed: committed}
	if err := p.addRoot(); err != nil {
		return fmt.Errorf("pack %s: %w", rootModule, err)
	}
	if err := p.addEntity(); err != nil {
		return fmt.Errorf("pack %s: %w", entityModule, err)
	}
	return nil
}

// proxy is a directory with the layout of the GOPROXY protocol, and one version of each module.
type proxy struct {
	dir, version string
	committed    time.Time
}

func (p proxy) file(modulePath, extension string) string {
	return filepath.Join(p.dir, modulePath, "@v", p.version+extension)
}

func (p proxy) addRoot() error {
	files, err := moduleFiles(".", nil)
	if err != nil {
		return err
	}
	goMod, err := os.ReadFile("go.mod")
	if err != nil {
		return err
	}
	return p.add(rootModule, goMod, files)
}

// addEntity follows addRoot, because go.sum has the hashes of the root module.
func (p proxy) addEntity() error {
	goMod, modErr := p.entityGoMod()
	goSum, sumErr := p.entityGoSum()
	files, err := moduleFiles(entityDir, map[string][]byte{"go.mod": goMod, "go.sum": goSum})
	if err := errors.Join(modErr, sumErr, err); err != nil {
		return err
	}
	// The go command gives a nested module the repository's license.
	return p.add(entityModule, goMod, append(files, moduleFile{name: "LICENSE", source: "LICENSE"}))
}

// entityGoMod returns entity/go.mod as a release publishes it: without the replace directive, which "go install" rejects, and
// requiring the root at p.version.
func (p proxy) entityGoMod() ([]byte, error) {
	const name = entityDir + "/go.mod"
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	file, err := modfile.Parse(name, text, nil)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(file.DropReplace(rootModule, ""), file.AddRequire(rootModule, p.version)); err != nil {
		return nil, err
	}
	file.Cleanup()
	return file.Format()
}

// entityGoSum adds the hashes of the root module, which a replaced module does not have.
func (p proxy) entityGoSum() ([]byte, error) {
	text, err := os.ReadFile(entityDir + "/go.sum")
	zipHash, zipErr := dirhash.HashZip(p.file(rootModule, ".zip"), dirhash.Hash1)
	modHash, modErr := dirhash.Hash1([]string{"go.mod"}, func(string) (io.ReadCloser, error) { return os.Open(p.file(rootModule, ".mod")) })
	if err := errors.Join(err, zipErr, modErr); err != nil {
		return nil, err
	}
	pathOf := func(line string) string {
		path, _, _ := strings.Cut(line, " ")
		return path
	}
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(string(text))), func(line string) bool { return pathOf(line) == rootModule })
	lines = append(lines, fmt.Sprintln(rootModule, p.version, zipHash), fmt.Sprintln(rootModule, p.version+"/go.mod", modHash))
	slices.SortStableFunc(lines, func(a, b string) int { return cmp.Compare(pathOf(a), pathOf(b)) })
	return []byte(strings.Join(lines, "")), nil
}

// add omits the files of nested modules.
func (p proxy) add(modulePath string, goMod []byte, files []modzip.File) error {
	var archive bytes.Buffer
	if err := modzip.Create(&archive, module.Version{Path: modulePath, Version: p.version}, files); err != nil {
		return err
	}
	info := fmt.Appendf(nil, `{"Version": %q, "Time": %q}`, p.version, p.committed.Format(time.RFC3339))
	return errors.Join(
		writeFile(p.file(modulePath, ".zip"), archive.Bytes()),
		writeFile(p.file(modulePath, ".mod"), goMod),
		writeFile(p.file(modulePath, ".info"), info),
		writeFile(filepath.Join(p.dir, modulePath, "@v", "list"), []byte(p.version+"\n")))
}

// moduleFiles returns the files below dir that Git does not ignore. changed has new contents for some, by name.
func moduleFiles(dir string, changed map[string][]byte) (files []modzip.File, _ error) {
	names, err := exec.Command("git", "-C", dir, "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--deduplicate").Output()
	if err != nil {
		return nil, fmt.Errorf("list the files of %s: %w", dir, err)
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		file := moduleFile{name: name, source: filepath.Join(dir, name), data: changed[name]}
		if _, err := file.Lstat(); !errors.Is(err, fs.ErrNotExist) { // Git lists a deleted file until that is staged.
			files = append(files, file)
		}
	}
	return files, nil
}
