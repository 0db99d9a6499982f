package testkit

// OddError is an error whose methods can be made to panic or loop. All of them panic on a nil
// receiver.
type OddError struct {
	Text string
	Fail any // unless nil, Error panics with this value

	OnUnwrap func(*OddError) error
	OnIs     func(error) bool
	OnAs     func(any) bool
}

func (o *OddError) Error() string {
	if o.Fail != nil {
		panic(o.Fail)
	}
	return o.Text
}

// Unwrap calls OnUnwrap if it is set.
func (o *OddError) Unwrap() error {
	if o.OnUnwrap == nil {
		return nil
	}
	return o.OnUnwrap(o)
}

// Is calls OnIs if it is set.
func (o *OddError) Is(target error) bool { return o.OnIs != nil && o.OnIs(target) }

// As calls OnAs if it is set.
func (o *OddError) As(target any) bool { return o.OnAs != nil && o.OnAs(target) }

// LazyError builds its message from the wrapped error, which may be the LazyError itself.
type LazyError struct{ In error }

func (l *LazyError) Error() string { return "lazy " + l.In.Error() }

// Unwrap returns In.
func (l *LazyError) Unwrap() error { return l.In }
