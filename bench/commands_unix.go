//go:build unix

package main

import "github.com/spf13/cobra"

// unixCommands returns the commands that need a Unix system.
func unixCommands() []*cobra.Command {
	return []*cobra.Command{
		costsCommand(),
		computeCommand(),
		clusterCommand(),
		memberCommand(),
		quorumCommand(),
		batchCommand(),
		preemptionCommand(),
		scalingCommand(),
	}
}
