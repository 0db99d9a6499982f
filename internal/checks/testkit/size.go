package testkit

// Size returns short, or long if the tests were built with the tag long. A test takes its number of
// rounds, seeds or bytes from it. So go test stays quick, and .ci/run long still does the full
// work.
func Size[T any](short, long T) T {
	if isLong {
		return long
	}
	return short
}
