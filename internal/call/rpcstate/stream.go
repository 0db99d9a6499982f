package rpcstate

import "github.com/meshnode/meshnode/internal/base/bufpool"

// Borrower is an rpc.RawStream that lends its messages to a decoder, which copies what it keeps. Applications cannot name
// the type of the result, so none of their streams has the method. An interceptor's wrapper therefore still sees each message.
type Borrower interface {
	// RecvBorrowed is Recv. Release the message before the next call.
	RecvBorrowed() (bufpool.Loan, error)
}
