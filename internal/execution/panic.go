package execution

import (
	"fmt"
	"reflect"
	"runtime/debug"
	"unicode/utf8"
)

// MaxText bounds the text of an error, in bytes.
const MaxText = 8 << 10

// PanicError means that the program's code panicked or ended its goroutine. The caller gets an
// Internal error without the stack. Packages that run such code log the PanicError.
type PanicError struct {
	Value any // passed to panic; nil if Exited
	Stack []byte
	// Exited means that the code did not return but ended its goroutine with runtime.Goexit, as
	// testing.T.FailNow does.
	Exited bool
	// Of is set if the code returned an error whose methods panicked. It is the type of that error.
	// It is empty if the code itself panicked.
	Of string
}

// Error implements error.
func (e *PanicError) Error() string {
	switch {
	case e.Of != "" && e.Exited:
		return fmt.Sprintf("a method of the error that was returned (%s) ended its goroutine", e.Of)
	case e.Of != "":
		return fmt.Sprintf("a method of the error that was returned (%s) panicked: %s", e.Of, e.Text())
	case e.Exited:
		return "ended its goroutine (runtime.Goexit)"
	}
	return "panicked: " + e.Text()
}

// Text returns Value as text. No Value can break it: it catches methods that panic or end their
// goroutine, does not follow values that contain themselves, and cuts long text.
func (e *PanicError) Text() string {
	_, isError := e.Value.(error)
	_, speaks := e.Value.(fmt.Stringer)
	if isError || speaks {
		return e.said()
	}
	switch kind := reflect.ValueOf(e.Value).Kind(); {
	case kind == reflect.String, kind >= reflect.Bool && kind <= reflect.Complex128 && kind != reflect.Uintptr:
		return Cut(fmt.Sprint(e.Value))
	}
	return fmt.Sprintf("a value of type %T", e.Value)
}

// said returns the text that Value's own methods produce. It runs them on a separate goroutine,
// because they may end it, while the goroutine that needs the text has a call to answer.
func (e *PanicError) said() string {
	text := fmt.Sprintf("a %T whose methods end their goroutine", e.Value)
	over := make(chan struct{})
	go func() {
		defer close(over)
		defer func() {
			if recover() != nil {
				text = fmt.Sprintf("a %T whose methods panic", e.Value)
			}
		}()
		text = e.ask()
	}()
	<-over
	return text
}

// ask calls the methods of Value.
func (e *PanicError) ask() string {
	err, ok := e.Value.(error)
	if !ok {
		return Cut(e.Value.(fmt.Stringer).String())
	}
	if !Walk(err, func(error) {}) {
		return Endless(err)
	}
	return Cut(err.Error())
}

// Unguarded asks rpc.AsError not to catch a panic of the methods of Err, because its caller does.
type Unguarded struct{ Err error }

// Error implements error.
func (u Unguarded) Error() string { return u.Err.Error() }

// GuardTo runs the program's code and passes its results to then. It calls then exactly once and on
// the same goroutine. If f ends the goroutine, GuardTo still calls then but does not return.
//
// An error of f is replaced by what convert makes of it. If f or convert does not return, the error
// is a *PanicError. convert calls the methods of the error, so that nobody has to do it later.
func GuardTo(f func() (any, error), convert func(error) error, then func(reply any, err error)) {
	var (
		reply    any
		err      error
		finished bool
	)
	defer func() {
		if !finished {
			reply, err = nil, Broken(recover(), err)
		}
		then(reply, err)
	}()
	if reply, err = f(); err != nil {
		reply, err = nil, convert(err)
	}
	finished = true
}

// Broken returns the error of code that did not return. value is what recover has returned, and of
// the error whose methods were running, or nil. It must be called where the stack is still that of
// the code.
func Broken(value any, of error) *PanicError {
	p := &PanicError{Value: value, Stack: debug.Stack(), Exited: value == nil}
	if of != nil {
		p.Of = TypeOf(of)
	}
	return p
}

// maxTree is how many errors in the tree of one error Walk looks at. An error may unwrap to itself.
const maxTree = 1000

// Walk calls visit for err and for every error that it wraps, in the order of errors.Is. It reports
// whether there is an end to them. If not, visit has seen some, and the text of err may be as
// endless.
func Walk(err error, visit func(error)) (ended bool) {
	left := maxTree
	walk(err, visit, &left)
	return left >= 0
}

func walk(err error, visit func(error), left *int) {
	if err == nil {
		return
	}
	if *left--; *left < 0 {
		return
	}
	visit(err)
	switch x := err.(type) {
	case interface{ Unwrap() error }:
		walk(x.Unwrap(), visit, left)
	case interface{ Unwrap() []error }:
		for _, next := range x.Unwrap() {
			if walk(next, visit, left); *left < 0 {
				return
			}
		}
	}
}

// Endless returns the text for an error that Walk cannot walk through.
func Endless(err error) string {
	return fmt.Sprintf("an error (%s) that unwraps without end", TypeOf(err))
}

// TypeOf returns the name of an error's type, and adds whether err is a nil pointer.
func TypeOf(err error) string {
	name := fmt.Sprintf("%T", err)
	if v := reflect.ValueOf(err); v.Kind() == reflect.Pointer && v.IsNil() {
		return name + ", a nil pointer"
	}
	return name
}

// Cut shortens a text to at most MaxText bytes.
func Cut(text string) string {
	if len(text) <= MaxText {
		return text
	}
	note := fmt.Sprintf("... (%d bytes)", len(text))
	end := MaxText - len(note)
	for back := end; back > end-utf8.UTFMax; back-- {
		if utf8.RuneStart(text[back]) {
			end = back
			break
		}
	}
	return text[:end] + note
}
