package rpcstate

// Borrow is the argument of RecvBorrowed. Applications cannot name the type, so none of their streams has that method.
type Borrow struct{}

// BorrowMessage returns the next message of an rpc.RawStream, for a decoder that copies what it keeps. The message is
// valid only until the stream's next one. An interceptor's wrapper has no RecvBorrowed, and so still sees each message.
func BorrowMessage(stream interface{ Recv() ([]byte, error) }) ([]byte, error) {
	if s, ok := stream.(interface{ RecvBorrowed(Borrow) ([]byte, error) }); ok {
		return s.RecvBorrowed(Borrow{})
	}
	return stream.Recv()
}
