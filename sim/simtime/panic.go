package simtime

import (
	"fmt"
	"reflect"
	"runtime/debug"
)

// catch runs f, and returns its panic as an error.
func catch(f func()) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("simulation: panic: %s\n%s", formatPanic(p), debug.Stack())
		}
	}()
	f()
	return nil
}

// formatPanic formats a panic value. For composite values it returns only the type, because
// printing a cyclic one would not terminate.
func formatPanic(p any) string {
	switch p.(type) {
	case error, fmt.Stringer:
		return fmt.Sprint(p)
	}
	switch kind := reflect.ValueOf(p).Kind(); {
	case kind == reflect.String, kind >= reflect.Bool && kind <= reflect.Complex128:
		return fmt.Sprint(p)
	}
	return fmt.Sprintf("a value of type %T", p)
}
