package mprpc

import (
	"errors"
	"fmt"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Reasons for closing a connection.
var (
	errProtocol     = errors.New("mprpc: protocol violation")
	errTooLarge     = errors.New("mprpc: message too large")
	errSlowMessage  = errors.New("mprpc: message took too long to arrive")
	errSlowReader   = errors.New("mprpc: client does not read its responses")
	errOverloaded   = errors.New("mprpc: too many bytes held")
	errTooManyConns = errors.New("mprpc: too many connections")
	errDisconnected = errors.New("mprpc: client disconnected")
	errExpired      = errors.New("mprpc: the client's certificate has expired")
	errStopping     = errors.New("mprpc: node is stopping")
)

// violation wraps a parser error in errTooLarge or errProtocol.
func violation(err error) error {
	if errors.Is(err, wire.ErrTooLarge) {
		return fmt.Errorf("%w: %w", errTooLarge, err)
	}
	return fmt.Errorf("%w: %w", errProtocol, err)
}
