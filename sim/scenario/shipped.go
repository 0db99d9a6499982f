package scenario

import (
	"bytes"
	"embed"
	"fmt"
	"path"
	"slices"
	"strings"
)

//go:embed shipped/*.yaml
var shippedFiles embed.FS

const shippedDir = "shipped"

func Names() []string {
	entries, _ := shippedFiles.ReadDir(shippedDir) // cannot fail: the files are embedded
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = strings.TrimSuffix(e.Name(), ".yaml")
	}
	slices.Sort(names)
	return names
}

// Shipped returns a shipped scenario. The error is ErrScenario if there is none of that name.
func Shipped(name string) (*Scenario, error) {
	text, err := Source(name)
	if err != nil {
		return nil, err
	}
	return Parse(bytes.NewReader(text))
}

// Source returns the YAML file of a shipped scenario. "partition" is another name for split-brain.
func Source(name string) ([]byte, error) {
	if name == "partition" {
		name = "split-brain"
	}
	text, err := shippedFiles.ReadFile(path.Join(shippedDir, name+".yaml"))
	if err != nil {
		return nil, fmt.Errorf("%w: there is none called %q; there are %s", ErrScenario, name, strings.Join(Names(), ", "))
	}
	return text, nil
}

//go:embed template.yaml
var template string

// Template returns a scenario in YAML with an explanation of every setting.
func Template() []byte { return []byte(template) }
