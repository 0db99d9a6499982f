package gotest

import "strings"

// explainAbort returns the cause and a remedy for a message with which Go ends a process that breaks a rule of
// testing/synctest. It returns "" for any other message.
func explainAbort(message string) string {
	switch {
	case strings.Contains(message, "from outside bubble"):
		return `A goroutine outside the simulation has used a channel, a timer or a lock that was created inside it. The stack below shows which.
  - If it is a finalizer or a cleanup, keep its object in a package-level variable, so that it never runs. Config.AllowLeaks
    then permits the goroutine that it would have stopped.
  - If init, TestMain or an earlier test has started the goroutine, start it inside sim.Test, or replace it by a fake.
  - If the test uses the object after sim.Test has returned, move that code into the function that sim.Test runs.`
	case strings.Contains(message, "WaitGroup.Add called from"):
		return "A sync.WaitGroup is used both inside and outside the simulation. Create it, or the object that has it, inside sim.Test."
	case strings.Contains(message, "called inside synctest bubble"):
		return "The t that sim.Test passes to your function has no subtests, parallelism or deadline. Call that method before sim.Test."
	case strings.Contains(message, "synctest.Run called from within"):
		return "sim.Test already runs in virtual time. Call neither synctest.Test nor sim.Test inside or around it."
	}
	return ""
}
