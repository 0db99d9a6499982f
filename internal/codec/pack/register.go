package pack

import (
	"errors"
	"fmt"
	"reflect"
	"time"
)

var (
	errNotRegistrable = errors.New("the type has a fixed encoding; register a type that a package declares, and not a pointer, an interface or time.Time")
	errRegisteredLate = errors.New("the type has already been used with its default encoding; register it before you declare the methods and kinds that use it")
)

// Register makes Config.Library, which must be set, encode and decode t. It fails if a plan already
// encodes t in another way, because a type must have one encoding for the life of a process.
func (ts *Types) Register(t reflect.Type) error {
	if t.PkgPath() == "" || hasFixedEncoding(t) {
		return errNotRegistrable
	}
	if registered, _ := ts.registered.LoadOrStore(t, true); !registered.(bool) {
		return errRegisteredLate
	}
	return nil
}

// IgnoreUnexported declares that the fields of t that are not encoded may be lost.
func (ts *Types) IgnoreUnexported(t reflect.Type) { ts.unexportedIgnored.Store(t, true) }

func (ts *Types) ignoresUnexported(t reflect.Type) bool {
	_, ok := ts.unexportedIgnored.Load(t)
	return ok
}

// hasFixedEncoding reports whether neither methods nor a registration apply to t.
func hasFixedEncoding(t reflect.Type) bool {
	return t.Kind() == reflect.Interface || t.Kind() == reflect.Pointer || t == reflect.TypeFor[time.Time]()
}

// isRegistered reports whether Register has been called for t. If the plan will be cached, the answer
// is final.
func (c *compiler) isRegistered(t reflect.Type) bool {
	if c.checkOnly {
		registered, _ := c.types.registered.Load(t)
		return registered == true
	}
	registered, _ := c.types.registered.LoadOrStore(t, false)
	return registered.(bool)
}

// extension decodes b, an extension value, into the type that the library has for its id. It refuses
// a type that only the library knows, because encoding that value again would lose its id, and perhaps
// its content.
func (ts *Types) extension(b []byte) (any, error) {
	v, err := ts.cfg.Library.Extension(b)
	if err != nil || v == nil {
		return v, err
	}
	t := reflect.TypeOf(v)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.PkgPath() == "" || hasFixedEncoding(t) {
		return v, nil
	}
	encodes, _ := ts.cfg.Library.Methods(t)
	if registered, _ := ts.registered.Load(t); registered != true && !encodes {
		return nil, fmt.Errorf("an extension value of type %v, which is registered only with the msgpack library; also call rpc.RegisterType for it", t)
	}
	return v, nil
}
