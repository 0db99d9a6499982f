//go:build process && linux

package samples

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
	"mvdan.cc/sh/v3/syntax"
)

// otherPrograms are those whose arguments are not checked. The list catches a misspelled meshnode.
const otherPrograms = `. age-keygen break cat cd chmod cp docker dpkg echo env go grep head install jq kubectl ls
	mkdir mv node npm openssl pg_dump pip printf psql python3 read rm scp sleep systemctl umask unset`

// checkConsole checks the commands of a transcript.
func (c *checker) checkConsole(s sample) {
	if !strings.HasPrefix(s.code, "$ ") {
		c.reportf(s, 1, `want a command after "$ "`)
	}
	var script strings.Builder
	continued := false
	for line := range strings.Lines(s.code) {
		command, prompted := strings.CutPrefix(line, "$ ")
		if !prompted && !continued {
			command = "\n"
		}
		continued = strings.HasSuffix(command, "\\\n") || strings.HasSuffix(command, "|\n")
		script.WriteString(command)
	}
	s.code = script.String()
	c.checkShell(s)
}

func (c *checker) checkShell(s sample) {
	file, err := syntax.NewParser().Parse(strings.NewReader(s.code), "")
	if e, ok := errors.AsType[syntax.ParseError](err); ok {
		c.reportf(s, int(e.Pos.Line()), "%s", e.Text)
		return
	} else if err != nil {
		c.reportf(s, 0, "%v", err)
		return
	}
	syntax.Walk(file, func(n syntax.Node) bool {
		if err := c.checkShellNode(n); err != nil {
			c.reportf(s, int(n.Pos().Line()), "%v", err)
		}
		return true
	})
}

func (c *checker) checkShellNode(n syntax.Node) error {
	switch n := n.(type) {
	case *syntax.Assign:
		if n.Name != nil {
			return c.CheckEnv(n.Name.Value)
		}
	case *syntax.CallExpr:
		var words []string
		for _, word := range n.Args {
			words = append(words, unquote(word.Parts))
		}
		return c.checkCommand(words)
	}
	return nil
}

var escapePattern = regexp.MustCompile(`\\(.)`)

// unquote returns the value of a word. Every expansion yields 1, which is a valid name, number and JSON.
func unquote(parts []syntax.WordPart) (text string) {
	for _, part := range parts {
		switch part := part.(type) {
		case *syntax.Lit:
			text += escapePattern.ReplaceAllString(part.Value, "$1")
		case *syntax.SglQuoted:
			text += part.Value
		case *syntax.DblQuoted:
			text += unquote(part.Parts)
		default:
			text += "1"
		}
	}
	return text
}

func (c *checker) checkCommand(words []string) error {
	if len(words) == 0 {
		return nil
	}
	args := words[1:]
	switch program := words[0]; {
	case program == "meshnode":
		return errors.Join(c.Parse(args...), checkJSONArguments(args))
	case strings.HasPrefix(program, "--"): // flags to add to a node
		return c.Parse(append([]string{"run"}, words...)...)
	case program == "curl":
		return errors.Join(c.checkCurl(args), checkJSONArguments(args))
	case program == "helm":
		return c.checkHelm(args)
	case program == "sudo":
		return c.checkCommand(args)
	case program == "npx" && slices.Contains(args, "meshnode"):
		return c.checkCommand(args[slices.Index(args, "meshnode"):])
	case program == "kubectl" && slices.Contains(args, "--"):
		return c.checkCommand(args[slices.Index(args, "--")+1:])
	case slices.Contains(strings.Fields(otherPrograms), program):
		return nil
	}
	return fmt.Errorf("unknown program %q; if it is right, add it to otherPrograms in entity/internal/checks/samples", words[0])
}

func checkJSONArguments(args []string) error {
	for _, arg := range args {
		if strings.IndexAny(arg, `{"`) == 0 && !json.Valid([]byte(arg)) {
			return fmt.Errorf("%s is not valid JSON", arg)
		}
	}
	return nil
}

var helmSettingPattern = regexp.MustCompile(`(?:^|,)([\w.-]+)[^=,]*=([^,]*)`)

// checkHelm checks the names after --set, because Helm ignores those that the chart does not have.
func (c *checker) checkHelm(args []string) error {
	var values map[string]any
	c.must(yaml.Unmarshal([]byte(c.read("deploy/helm/meshnode/values.yaml")), &values))
	var errs []error
	for i := 1; i < len(args); i++ {
		if !strings.HasPrefix(args[i-1], "--set") {
			continue
		}
		for _, m := range helmSettingPattern.FindAllStringSubmatch(args[i], -1) {
			if flag, ok := strings.CutPrefix(m[1], "config."); ok {
				errs = append(errs, c.Parse("run", "--"+flag+"="+m[2]))
			} else if !hasValue(values, m[1]) {
				errs = append(errs, fmt.Errorf("the chart has no value %s", m[1]))
			}
		}
	}
	return errors.Join(errs...)
}

// hasValue reports whether values has a dotted path. An empty mapping accepts any keys.
func hasValue(values map[string]any, path string) bool {
	name, rest, nested := strings.Cut(path, ".")
	value, found := values[name]
	if !nested {
		return found
	}
	inner, isMapping := value.(map[string]any)
	return isMapping && (len(inner) == 0 || hasValue(inner, rest))
}
