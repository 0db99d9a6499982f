package main

import (
	"os"
	"syscall"
)

// childAttributes puts a process into its own process group, so that Ctrl-C on a terminal reaches
// only its parent. It also makes the kernel kill the process when its parent exits, for whatever
// reason. For the kernel, the parent is the thread that started the process, so that thread must
// stay alive.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// askToEnd asks a process to exit gracefully.
func askToEnd(p *os.Process) error { return p.Signal(syscall.SIGTERM) }
