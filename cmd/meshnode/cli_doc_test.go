package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
)

var update = flag.Bool("update", false, "regenerate docs/cli.md")

// docs/cli.md contains the help of every command, word for word.
func TestCommandsDocumented(t *testing.T) {
	var doc strings.Builder
	doc.WriteString("# Commands\n\nEach command's help, as `meshnode COMMAND --help` prints it. A test checks that this page is current;\n" +
		"`go test ./cmd/meshnode -run CommandsDocumented -update` regenerates it.\n")
	var list func(cmd *cobra.Command, depth int)
	list = func(cmd *cobra.Command, depth int) {
		for _, sub := range cmd.Commands() {
			if sub.Hidden || sub.Name() == "help" {
				continue
			}
			anchor := strings.ReplaceAll(sub.CommandPath(), " ", "-")
			fmt.Fprintf(&doc, "%s- [`%s`](#%s): %s\n", strings.Repeat("  ", depth), sub.CommandPath(), anchor, sub.Short)
			list(sub, depth+1)
		}
	}
	var explain func(cmd *cobra.Command)
	explain = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			if sub.Hidden || sub.Name() == "help" {
				continue
			}
			args := append(strings.Fields(sub.CommandPath())[1:], "--help")
			fmt.Fprintf(&doc, "\n## %s\n\n```\n%s\n```\n", sub.CommandPath(), strings.TrimSpace(meshnode.MustRun(t, args...)))
			explain(sub)
		}
	}
	root := newRoot(&cli.App{Stdout: &bytes.Buffer{}, Stderr: &bytes.Buffer{}})
	doc.WriteString("\n")
	list(root, 0)
	explain(root)

	file := filepath.Join("..", "..", "docs", "cli.md")
	if *update {
		if err := os.WriteFile(file, []byte(doc.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if string(have) != doc.String() {
		t.Error("docs/cli.md differs from the help of the commands; regenerate it with -update")
	}
}
