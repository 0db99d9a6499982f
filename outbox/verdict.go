package outbox

import (
	"fmt"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// Verdict is the meaning of an attempt's error for the call.
type Verdict uint8

// The verdicts.
const (
	// TryAgain: the error may be temporary. The call is tried until it expires.
	TryAgain Verdict = iota
	// GiveUpLater: the call will not succeed on the cluster as it is now, but an upgrade in
	// progress may change that. It becomes a dead letter once its owner has refused it for
	// Config.GiveUpAfter.
	GiveUpLater
	// GiveUp: the same call would be refused again. It becomes a dead letter at once.
	GiveUp
)

// String returns the text that docs/outbox.md uses for the verdict.
func (v Verdict) String() string {
	switch v {
	case TryAgain:
		return "tried again"
	case GiveUpLater:
		return "dead letter after `GiveUpAfter`"
	case GiveUp:
		return "dead letter at once"
	}
	return fmt.Sprintf("Verdict(%d)", uint8(v))
}

// Judge is the default of Config.Judge. docs/outbox.md lists its verdicts in a table.
func Judge(err *rpc.Error) Verdict {
	switch err.Code {
	case rpc.InvalidArgument, rpc.NotFound, rpc.AlreadyExists, rpc.PermissionDenied, rpc.FailedPrecondition, rpc.Unauthenticated:
		return GiveUp
	}
	if err.RetryAfter == rpc.NeverRetry { // the node that refused it knows; also when a call made by the handler crashed nodes
		return GiveUp
	}
	switch err.Code {
	case rpc.Unavailable, rpc.Canceled, rpc.DeadlineExceeded, rpc.ResourceExhausted, rpc.Internal, rpc.NotOwner:
		return TryAgain
	}
	return GiveUpLater // Unimplemented, and codes of newer versions
}

// judge returns the verdict of Config.Judge, or of Judge if that is nil.
func (s *sender) judge(e *entry, err *rpc.Error) Verdict {
	if s.cfg.Judge != nil {
		watch := crashWatch{s, e, time.UnixMilli(e.expires)}
		defer watch.Running()()
		return s.cfg.Judge(err)
	}
	return Judge(err)
}
