package pack

// Rules selects how one input is decoded. The zero value is for stored data and replies.
type Rules uint8

const (
	// Strict fails with ErrUnknownField instead of skipping a field, unless its value is zero.
	Strict Rules = 1 << iota
	// AnyCase accepts the name of a field in another letter case; see lettercase.go.
	AnyCase
	// FromJSON means that the input was converted from JSON; see fromjson.go.
	FromJSON
)
