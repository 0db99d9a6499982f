package callcmd

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
)

const progressInterval = 100 * time.Millisecond

// showProgress draws a progress bar on stderr, if that is a terminal, until stop is called.
func showProgress(a *cli.App, t *tally, keys *keyReader, start time.Time) (stop func()) {
	if !render.IsTerminal(a.Stderr) {
		return func() {}
	}
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		for {
			select {
			case <-done:
				render.Progress(a.Stderr, "")
				return
			case <-ticker.C:
			}
			total, failed := t.counts()
			render.Progress(a.Stderr, progressLine(keys, total, failed, time.Since(start)))
		}
	})
	return func() {
		close(done)
		wg.Wait()
	}
}

func progressLine(keys *keyReader, total, failed int, elapsed time.Duration) string {
	var b strings.Builder
	if done, ok := keys.fraction(); ok {
		fmt.Fprintf(&b, "%s %3.0f%%  ", render.ProgressBar(done), 100*done)
	}
	fmt.Fprintf(&b, "%s keys  %s/s", render.Thousands(total), render.Thousands(int64(float64(total)/max(elapsed.Seconds(), 1e-3))))
	if failed > 0 {
		fmt.Fprintf(&b, "  %s failed", render.Thousands(failed))
	}
	return b.String()
}
