//go:build !linux

package mongotest

import "syscall"

func exitWithParent() *syscall.SysProcAttr { return nil }
