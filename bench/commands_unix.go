//go:build unix

package main

import "github.com/spf13/cobra"

// unixCommands returns the commands that start stores or apps.
func unixCommands() []*cobra.Command {
	return []*cobra.Command{
		clusterCommand(),
		memberCommand(),
		quorumCommand(),
		scalingCommand(),
		clientsCommand(),
		builtinCommand(),
		postgresCommand(),
		mongodbCommand(),
		workflowsCommand(),
		appsCommand(),
		socketsCommand(),
		watchesCommand(),
		usersCommand(),
		growthCommand(),
		capacityCommand(),
		backupCommand(),
		timersCommand(),
		overloadCommand(),
		workerCommand(),
	}
}
