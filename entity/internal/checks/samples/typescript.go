//go:build process && linux

package samples

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// tsconfig is as strict as that of "meshnode init".
const tsconfig = `{
  "compilerOptions": {
    "module": "nodenext", "target": "es2025", "jsx": "react-jsx", "strict": true, "skipLibCheck": true,
    "noEmit": true, "types": ["node"], "typeRoots": ["node_modules/meshnode/node_modules/@types"],
    "paths": {
      "react": ["./node_modules/meshnode/node_modules/@types/react/index.d.ts"],
      "react/*": ["./node_modules/meshnode/node_modules/@types/react/*.d.ts"]
    }
  },
  "include": ["*.ts", "*.tsx"]
}`

// tsBinding matches a declaration or a list of imports or exports.
const tsBinding = `(?:(?:declare |async |await )?(?:const|let|using|function|class|interface|type) (\w+|\{[^}]*\}|\[[^\]]*\])|(\{[^}]*\}) from)`

var (
	tsDeclared = regexp.MustCompile(`(?m)^(?:export |import )?` + tsBinding)
	tsExported = regexp.MustCompile(`(?m)^export ` + tsBinding)
)

func (c *checker) checkTypeScript(samples []sample) {
	c.must(os.Symlink(filepath.Join(c.Project, "node_modules"), "node_modules"))
	c.write("package.json", `{"type": "module"}`)
	c.write("tsconfig.json", tsconfig)
	c.copyModules(".ts")
	sdk := scopeOf("meshnode", c.read("entity/sdk/typescript/src/index.ts"), tsExported)
	sources := map[string]sample{}
	for page, samples := range byPage(samples) {
		path, text := c.context(page, ".ts")
		sources[c.write(page+".context.ts", text)] = sample{page: path}
		context := scopeOf("./"+page+".context.js", text, tsExported)
		earlier := scope{}
		for _, s := range samples {
			module := fmt.Sprintf("%s.%d", page, s.line)
			own := scopeOf("./"+module+".js", s.code, tsDeclared)
			implicit := sdk
			if strings.Contains(s.code, `from "meshnode"`) { // the reader expects that import to be complete
				implicit = nil
			}
			imports := importsOf(s.code, own, implicit, earlier, context)
			maps.Copy(earlier, own)
			for name := range scopeOf(module, s.code, tsExported) {
				delete(own, name)
			}
			// Imports are hoisted, so they can follow the code, which keeps its line numbers.
			code := s.code + imports.format("import { %s } from %q;") + own.format("export { %[1]s };")
			sources[c.write(module+"."+s.info, code)] = s
		}
		c.write(page+".page.ts", earlier.format("export { %s } from %q;\n"))
	}
	c.compile(sources, "node_modules/meshnode/node_modules/.bin/tsc", "--pretty", "false")
}
