package pack

// Rules selects how one input is decoded. The zero value is for stored data and replies.
type Rules uint8

const (
	// Owned means that the caller gives up the input. A large []byte then refers to it instead of a copy, if it fills more than
	// three quarters of the input's capacity. So at most one value does, and no small value retains a large buffer.
	Owned Rules = 1 << iota
	// Strict fails with ErrUnknownField instead of skipping a field, unless its value is zero.
	Strict
	// AnyCase accepts the name of a field in another letter case; see lettercase.go.
	AnyCase
	// FromJSON means that the input was converted from JSON; see fromjson.go.
	FromJSON
)
