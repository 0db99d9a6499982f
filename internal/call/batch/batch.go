// Package batch is what the callers and the servers of an rpc.BatchMethod share: its items without their Go types, and the
// format of its bodies. node/internal/caller/batch.go follows a batch from end to end.
package batch

// MaxItems is the largest number of items in one request.
const MaxItems = 1000

// Method gives access to the Go types of a batch method. All but its Types may run application code.
type Method struct {
	Types
	Key            func(req any) string
	Request, Reply Codec // of one item
}

// Codec is implemented by *rpc.Codec.
type Codec interface {
	Encode(dst []byte, v any, limit int) ([]byte, error)
	Decode(b []byte) (any, error)
}

// Types converts between a method's typed slices and untyped ones. The checked conversions fail if an interceptor has
// substituted another type.
type Types interface {
	// Requests returns a pointer to each element of a []Req.
	Requests(typed any) (_ []any, ok bool)
	// TypedItems returns a []rpc.Item[Req].
	TypedItems([]Item) any
	// Results is the inverse of TypedResults. A result without an error has a reply.
	Results(typed any) (_ []Result, ok bool)
	// TypedResults returns a []rpc.Result[Reply].
	TypedResults([]Result) any
}

// Item is an rpc.Item without its type parameter.
type Item struct {
	Req       any
	Key       string
	Partition uint32
	Epoch     string
}

// Result is an rpc.Result without its type parameter.
type Result struct {
	Peer  string
	Reply any
	Err   error
}
