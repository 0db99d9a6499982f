package testkit

// Size returns long if the build tag long is set, and short otherwise. Tests use it for numbers of
// rounds, seeds or bytes, so that go test stays fast and ".ci/run full test" does the full work.
func Size[T any](short, long T) T {
	if isLong {
		return long
	}
	return short
}
