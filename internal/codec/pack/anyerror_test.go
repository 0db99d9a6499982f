package pack

import (
	"errors"
	"fmt"
	"testing"
)

// codeError is an error with a field that is encoded.
type codeError struct{ Code int }

func (t *codeError) Error() string { return fmt.Sprint("code ", t.Code) }

// An error in an any is sent as its text if none of its fields are encoded. Otherwise it would be
// lost without notice.
func TestErrorsInAny(t *testing.T) {
	bare := errors.New("lost")
	for what, c := range map[string]struct {
		v    any
		want string
	}{
		"an error":          {bare, "lost"},
		"one that wraps":    {fmt.Errorf("not found: %w", bare), "not found: lost"},
		"several":           {errors.Join(bare, bare), "lost\nlost"},
		"in a list":         {[]any{bare}, "[lost]"},
		"in a map":          {map[string]any{"e": bare}, "map[e:lost]"},
		"one with a field":  {&codeError{7}, "map[Code:7]"},
		"a nil one":         {(*codeError)(nil), "<nil>"},
		"an empty struct":   {struct{}{}, "map[]"},
		"with error inside": {struct{ Err error }{bare}, "map[Err:lost]"},
	} {
		c2 := codecOf[any](t)
		b := encoded(t, c2, nil, &c.v)
		got, err := c2.Decode(b)
		if err != nil || fmt.Sprint(*got) != c.want {
			t.Errorf("%s: %v, %v; want %s", what, got, err, c.want)
		}
	}
}
