//go:build unix && !linux

package main

import (
	"os"
	"syscall"
)

// childAttributes puts a process into its own process group, so that Ctrl-C on a terminal reaches
// only its parent.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true}
}

// askToEnd asks a process to exit gracefully.
func askToEnd(p *os.Process) error { return p.Signal(syscall.SIGTERM) }
