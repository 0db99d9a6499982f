package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
)

func main() {
	sidecar.RunSupervisor()
	ctx, cancel := context.WithCancel(context.Background())
	go obeySignals(cancel)
	os.Exit(run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// run is the whole program except for signals and os.Exit. It returns the exit status.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := &app{stdin: stdin, stdout: stdout, stderr: stderr, executable: os.Executable}
	return a.execute(ctx, args)
}

// obeySignals calls stop at the first termination signal, and exits at the second.
func obeySignals(stop func()) {
	asked := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // it is ignored under nohup
		asked = append(asked, syscall.SIGHUP)
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, asked...)
	<-signals
	stop()
	<-signals
	os.Exit(exitCut)
}
