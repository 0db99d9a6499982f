// Package rawconn makes the system calls of a TCP connection cheaper.
//
// An ordinary system call in an idle process wakes the runtime's monitor thread (sysmon), which at light load costs as much
// as a third of a mesh call. On Linux, small reads and writes that never block can be raw system calls,
// which the runtime does not notice. But a sleeping monitor preempts no goroutine, so a Guard decides when that is safe.
//
// TryWriter gives a connection writes that never wait, on all Unix systems.
package rawconn
