package mongotest

import "syscall"

// exitWithParent kills the child if the test binary exits without its cleanups, as on a timeout.
func exitWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
