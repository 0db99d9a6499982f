package appconn

import "fmt"

// reason names a violation of the protocol, or why the node closes a connection. It is a metric label.
type reason string

const (
	drained reason = "drained" // the only one that is no violation

	wrongSecret         reason = "wrong-secret"
	unsupportedProtocol reason = "unsupported-protocol"
	invalidHello        reason = "invalid-hello"
	kindsDiffer         reason = "kinds-differ"
	kindsRejected       reason = "kinds-rejected"
	tooManyProcesses    reason = "too-many-processes"
	invalidLine         reason = "invalid-line"
	lineTooLong         reason = "line-too-long"
	unresponsive        reason = "unresponsive"
	unknownCall         reason = "unknown-call"
	finishedCall        reason = "finished-call"
	tooManyRequests     reason = "too-many-requests"
	lateEffect          reason = "late-effect"
)

func violations() []reason {
	return []reason{
		wrongSecret, unsupportedProtocol, invalidHello, kindsDiffer, kindsRejected, tooManyProcesses,
		invalidLine, lineTooLong, unresponsive, unknownCall, finishedCall, tooManyRequests, lateEffect,
	}
}

// protocolError is the content of a "close" line.
type protocolError struct {
	Reason reason `json:"reason"`
	Detail string `json:"detail"`
}

func (e *protocolError) Error() string { return e.Detail }

// violation logs and counts an error of the app, and returns it.
func (c *conn) violation(r reason, format string, args ...any) error {
	e := &protocolError{Reason: r, Detail: fmt.Sprintf(format, args...)}
	c.pool.violations[r].Add(1)
	c.pool.log.Error().Str("reason", string(r)).Int("worker", c.worker).Str("error", e.Detail).
		Msg("error on an app connection")
	return e
}
