// Package jsonpack converts JSON to msgpack and back. The command line and the HTTP gateway use it
// to call methods whose types they do not know.
//
//	body, err := jsonpack.FromJSON([]byte(`{"name":"alice","n":3}`))
//	text, err := jsonpack.ToJSON(reply)
//
// # Conversions
//
// From JSON: numbers without a fraction and an exponent become msgpack integers. They are exact
// from -2^63 to 2^64-1, and rejected beyond. Other numbers become 64-bit floats. Strings stay
// strings, whatever they look like. Members of objects keep their order. Duplicate names are
// rejected, and so are unpaired surrogates and text that is not UTF-8.
//
// To JSON: integers are exact. Floats always have a point or an exponent, so that a value survives
// the round trip. NaN and the infinities, which JSON lacks, become strings. Binary becomes base64.
// Timestamps of the years 0 to 9999 become RFC 3339 strings, and all other extension values {"ext":
// type, "data": base64}. Map keys that are not strings become strings.
//
// # The exact form
//
// Those conversions lose types. Stored data that an operator exports or edits needs them, so ToExactJSON turns each value
// that JSON lacks into an object with one member, whose name is a tag such as "$bytes". FromExactJSON reverses that.
//
// # Concurrency and failures
//
// All functions are pure. They accept untrusted input: they check declared lengths and depth
// before they allocate anything for them.
package jsonpack
