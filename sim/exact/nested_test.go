//go:build long

package exact

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
)

const nestedPath = modulePath + "/nested"

// newCheckout returns a module with a nested one, whose program prints a constant of each.
func newCheckout(t *testing.T) module {
	m := newModule(t)
	m.write("lib/lib.go", "package lib\n\nconst Text = `outer`\n")
	m.write("nested/go.mod", "module "+nestedPath+"\n\ngo 1.27.0\n\nrequire "+modulePath+" v0.0.0\n\nreplace "+modulePath+" => ../\n")
	m.write("nested/tiny/main.go", "package main\n\nimport \""+modulePath+"/lib\"\n\nfunc main() { print(lib.Text, text) }\n")
	m.write("nested/tiny/text.go", "package main\n\nconst text = `inner`\n")
	return m
}

func TestBuildCoversBothModules(t *testing.T) {
	m, l := newCheckout(t), newHarness(t)
	for _, step := range []struct {
		file, text string
		compiled   int
		prints     string
	}{
		{"README.md", "", 1, "outerinner"},
		{"other/other.go", "package other // changed\n", 0, "outerinner"},
		{"lib/lib.go", "package lib\n\nconst Text = `OUTER`\n", 1, "OUTERinner"},
		{"nested/tiny/text.go", "package main\n\nconst text = `INNER`\n", 1, "OUTERINNER"},
		{"go.mod", "module " + modulePath + "\n\ngo 1.27\n", 1, "OUTERINNER"},
		{"nested/go.sum", "\n", 1, "OUTERINNER"},
	} {
		m.write(step.file, step.text)
		compiled := 0
		p, err := Build(t.Context(), BuildConfig{Dir: m.dir, Module: nestedPath, Package: "./tiny", Cache: l.cache, Progress: func(string) { compiled++ }})
		if err != nil || compiled != step.compiled {
			t.Fatalf("%s: %v, compiled %d times, want %d", step.file, err, compiled, step.compiled)
		}
		if r := l.run(t.Context(), p, RunConfig{}); r.err != nil || r.stderr != step.prints {
			t.Errorf("%s: the program prints %q (%v), want %q", step.file, r.stderr, r.err, step.prints)
		}
	}
}

func TestBuildFindsANestedModule(t *testing.T) {
	checkout := newCheckout(t)
	nested := filepath.Join(checkout.dir, "nested")
	userOf := func(dirs map[string]string) string {
		user := module{t, t.TempDir()}
		text := "module example.com/user\n\ngo 1.27.0\n"
		for path, dir := range dirs {
			text += "require " + path + " v0.0.0\nreplace " + path + " => " + dir + "\n"
		}
		user.write("go.mod", text)
		return user.dir
	}
	rootAlone := newModule(t).dir // as in the module cache
	for name, dir := range map[string]string{
		"the checkout":                        checkout.dir,
		"the nested module":                   nested,
		"a module that requires the checkout": userOf(map[string]string{modulePath: checkout.dir}),
		"a module that requires both":         userOf(map[string]string{modulePath: rootAlone, nestedPath: nested}),
	} {
		t.Chdir(dir)
		if found, err := findModule(t.Context(), "", nestedPath); err != nil || found != nested {
			t.Errorf("in %s: %q, %v, want %q", name, found, err, nested)
		}
	}
	for _, dir := range []string{t.TempDir(), userOf(map[string]string{modulePath: rootAlone})} {
		t.Chdir(dir)
		if _, err := findModule(t.Context(), "", nestedPath); !errors.Is(err, ErrNoSource) || !strings.Contains(err.Error(), "requires "+nestedPath) {
			t.Errorf("without the nested module: %v, want ErrNoSource and what to do", err)
		}
	}
}
