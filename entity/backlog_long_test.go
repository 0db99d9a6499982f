//go:build long

package entity_test

import "testing"

func TestLargeBacklogDoesNotDelayAnotherKind(t *testing.T) { checkTimersBesideBacklog(t, 100_000) }
