//go:build unix

package main

import "strings"

// shell returns the arguments that run a command line. A single command replaces the shell, so that
// its pid and exit status are those of the app.
func shell(command string) []string {
	if !strings.ContainsAny(command, "&|;()\n") {
		command = "exec " + command
	}
	return []string{"/bin/sh", "-c", command}
}
