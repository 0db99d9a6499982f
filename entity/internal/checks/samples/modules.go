//go:build process && linux

package samples

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// In TypeScript and Python, each sample becomes a module, because a page may declare a name twice.
// A scope maps the names that a sample can use to the modules that declare them.
type scope map[string]string

var namePattern = regexp.MustCompile(`[A-Za-z_]\w*`)

// scopeOf returns the names in the groups of pattern's matches.
func scopeOf(module, code string, pattern *regexp.Regexp) scope {
	names := scope{}
	for _, m := range pattern.FindAllStringSubmatch(code, -1) {
		for _, name := range namePattern.FindAllString(strings.Join(m[1:], " "), -1) {
			if name != "type" && name != "as" {
				names[name] = module
			}
		}
	}
	return names
}

// format prints each name and its module.
func (s scope) format(format string) string {
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s)) {
		fmt.Fprintf(&text, format, name, s[name])
	}
	return text.String()
}

// importsOf returns the names that code mentions but does not declare. The last of outer takes precedence.
func importsOf(code string, own scope, outer ...scope) scope {
	imports := scope{}
	for _, names := range outer {
		for _, name := range namePattern.FindAllString(code, -1) {
			if names[name] != "" && own[name] == "" {
				imports[name] = names[name]
			}
		}
	}
	return imports
}

// copyModules copies the modules that samples may import to the working directory.
func (c *checker) copyModules(extension string) {
	paths, err := filepath.Glob(filepath.Join(c.Root, Testdata, "modules", "*"+extension))
	c.must(err)
	for _, path := range append(paths, filepath.Join(c.Project, "shop"+extension)) {
		text, err := os.ReadFile(path)
		c.must(err)
		c.write(filepath.Base(path), string(text))
	}
}

// diagnosticPattern matches an error of tsc or mypy, with its indented details.
var diagnosticPattern = regexp.MustCompile(`(?m)^(\S+?)[(:](\d+)(?:,\d+\))?: error:? (.*(?:\n .*)*)`)

// compile runs a type checker. sources has the origins of the generated files.
func (c *checker) compile(sources map[string]sample, name string, args ...string) {
	err := c.tool(name, args...)
	if err == nil {
		return
	}
	diagnostics := diagnosticPattern.FindAllStringSubmatch(err.Error(), -1)
	if len(diagnostics) == 0 {
		c.t.Fatalf("%s: %v", name, err)
	}
	for _, m := range diagnostics {
		s, generated := sources[m[1]]
		if !generated {
			s.page = m[1]
		}
		c.reportf(s, c.number(m[2]), "%s", m[3])
	}
}
