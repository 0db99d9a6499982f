//go:build !unix

package main

import (
	"context"
	"errors"
	"io"
)

func runStore(context.Context, options, io.Writer, io.Writer) error {
	return errors.New("--durable and --timers need a Unix system")
}
