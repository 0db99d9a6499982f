package rpcstate

import "slices"

// CrashStreak holds the members that one rpc.Stream.Follow may have crashed in a row. Package caller has the rule. Only the
// goroutine of that Follow uses it.
type CrashStreak struct {
	Suspects []Process // oldest first; no name occurs twice
	// ConcludeLatest extends or resets the streak, depending on how the latest stream has ended. It is nil once it has run.
	ConcludeLatest func()
}

// Process is one run of a member.
type Process struct {
	Name string
	Boot uint64
}

// Add appends a process, and removes any earlier process with the same name.
func (s *CrashStreak) Add(name string, boot uint64) {
	s.Suspects = append(slices.DeleteFunc(s.Suspects, func(p Process) bool { return p.Name == name }), Process{name, boot})
}

// Reset ends the streak. s may be nil.
func (s *CrashStreak) Reset() {
	if s != nil {
		s.Suspects = nil
	}
}
