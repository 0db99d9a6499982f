//go:build !unix

package main

import (
	"os"
	"syscall"
)

// childAttributes returns nil, as there are no attributes to set on this system.
func childAttributes() *syscall.SysProcAttr { return nil }

// askToEnd kills a process, as there is no portable way to request a graceful exit.
func askToEnd(p *os.Process) error { return p.Kill() }

// shell returns the arguments that run a command line.
func shell(command string) []string { return []string{"cmd", "/c", command} }
