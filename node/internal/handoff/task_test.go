package handoff

import (
	"context"
	"testing"
)

func TestCanceledTaskDoesNotRunWithoutAHandoff(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	new(Set).RunTask(ctx, 1, 0, func(context.Context) { t.Error("the task has run") })
}
