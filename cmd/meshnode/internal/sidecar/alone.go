package sidecar

import (
	"context"
	"fmt"
)

// RunAlone runs the command without a node or an App until ctx is done. Only Restart starts it again,
// after all processes of the previous run have released their ports and files.
func (c *Child) RunAlone(ctx context.Context) error {
	for ctx.Err() == nil {
		tree, err := startTree(c)
		if err != nil {
			return err
		}
		p := process{tree, make(chan string, 1)}
		go func() { p.exited <- tree.wait() }()
		select {
		case exit := <-p.exited:
			fmt.Fprintf(c.Err, "the program %s; save a file to restart it\n", exit)
			select {
			case <-c.restartRequests():
			case <-ctx.Done():
			}
		case r := <-c.restartRequests():
			c.terminate(p, stopTimeout)
			fmt.Fprintf(c.Err, "%s; restarting the program\n", r.reason)
		case <-ctx.Done():
			c.terminate(p, stopTimeout)
		}
	}
	return nil
}
