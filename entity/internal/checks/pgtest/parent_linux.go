package pgtest

import "syscall"

// exitWithParent stops the child if the test binary exits without its cleanups, as on a timeout.
func exitWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGQUIT }
