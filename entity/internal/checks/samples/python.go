//go:build process && linux

package samples

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// mypyFlags allow an empty collection to have no annotation.
const mypyFlags = `--python-version 3.10 --check-untyped-defs --strict-equality --follow-imports silent
	--enable-error-code unused-awaitable --disable-error-code var-annotated`

var (
	pyDeclared = regexp.MustCompile(`(?m)^(?:(?:async def|def|class) (\w+)|(\w+)(?:: | = )|(?:from \S+ )?import ([\w, ]+))`)
	pyExported = regexp.MustCompile(`(?m)^    "(\w+)",$`) // in __all__
	// mypy accepts any use of a parameter that has no annotation.
	pyContext = regexp.MustCompile(`(def \w+\(ctx)([,)])`)
	pyRun     = regexp.MustCompile(`(def \w+\(run)([,)])`)
)

func (c *checker) checkPython(samples []sample) {
	c.copyModules(".py")
	sdk := scopeOf("meshnode", c.read("entity/sdk/python/meshnode/__init__.py"), pyExported)
	sources := map[string]sample{}
	for page, samples := range byPage(samples) {
		path, text := c.context(page, ".py")
		prefix := strings.ReplaceAll(page, "-", "_")
		sources[c.write(prefix+"_context.py", text)] = sample{page: path}
		context := scopeOf(prefix+"_context", text, pyDeclared)
		earlier := scope{}
		for _, s := range samples {
			module := fmt.Sprintf("%s_%d", prefix, s.line)
			own := scopeOf(module, s.code, pyDeclared)
			implicit := sdk
			if strings.Contains(s.code, "from meshnode import") { // the reader expects that import to be complete
				implicit = nil
			}
			imports := importsOf(s.code, own, implicit, earlier, context)
			maps.Copy(earlier, own)
			header := imports.format("from %[2]s import %[1]s; ") + "import meshnode as _sdk\n"
			code := pyContext.ReplaceAllString(s.code, "$1: _sdk.Context$2")
			code = pyRun.ReplaceAllString(code, "$1: _sdk.Run$2")
			s.line-- // for the header
			sources[c.write(module+".py", header+code)] = s
		}
	}
	c.t.Setenv("MYPYPATH", filepath.Join(c.Root, "entity/sdk/python"))
	c.t.Setenv("MYPY_CACHE_DIR", filepath.Join(c.Project, "mypy-cache"))
	args := append(strings.Fields("-m mypy "+mypyFlags), slices.Sorted(maps.Keys(sources))...)
	c.compile(sources, "/usr/bin/python3", args...)
}
