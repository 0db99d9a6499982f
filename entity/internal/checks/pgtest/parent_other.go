//go:build unix && !linux

package pgtest

import "syscall"

func exitWithParent(*syscall.SysProcAttr) {}
