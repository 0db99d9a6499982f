//go:build !unix

package main

import (
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/node"
)

func unixCommands() []*cobra.Command { return nil }

func serveWork(*node.Node) {}
