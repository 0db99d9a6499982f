package pack

import (
	"errors"
	"reflect"
	"slices"
	"time"
)

// This file makes the sample values of probe.go.

const (
	// maxSampleBytes limits each allocation of a sample. A pointer to a huge array may stand for a mapped file.
	maxSampleBytes = 4 << 10
	sampleDepth    = 5
	// largeNumber survives an encoder that rounds, and is still harmless as a length or an exponent.
	largeNumber = 100_000
)

// fullSample returns a value of t with all fields set. Like any sample, it may be invalid.
func (c *compiler) fullSample(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	setToOne(v, sampleDepth)
	c.eachHidden(v, func(_ hiddenField, value reflect.Value) {
		if value.IsZero() { // It is beyond sampleDepth.
			setToOne(value, sampleDepth)
		}
	})
	return v
}

// samplesOf returns values of t with all fields set, with only the encoded ones, and with each hidden field alone.
func (c *compiler) samplesOf(t reflect.Type) []reflect.Value {
	withoutHidden := c.fullSample(t)
	c.dropHidden(withoutHidden)
	samples := []reflect.Value{c.fullSample(t), c.largeSample(t), withoutHidden}
	c.eachHidden(reflect.New(t).Elem(), func(only hiddenField, _ reflect.Value) {
		v := reflect.New(t).Elem()
		c.eachHidden(v, func(f hiddenField, value reflect.Value) {
			if f == only {
				setToOne(value, sampleDepth)
			}
		})
		samples = append(samples, v)
	})
	return samples
}

// largeSample is fullSample with larger integers in the hidden fields.
func (c *compiler) largeSample(t reflect.Type) reflect.Value {
	sample := c.fullSample(t)
	c.eachHidden(sample, func(_ hiddenField, v reflect.Value) {
		switch {
		case v.Type() == reflect.TypeFor[time.Duration]():
			v.SetInt(int64(24 * time.Hour))
		case v.CanInt() && !v.OverflowInt(largeNumber):
			v.SetInt(largeNumber)
		case v.CanUint() && v.Kind() != reflect.Uintptr && !v.OverflowUint(largeNumber):
			v.SetUint(largeNumber)
		}
	})
	return sample
}

// isHandle reports whether arbitrary contents of t could block or crash the process.
func isHandle(t reflect.Type) bool {
	return slices.Contains([]string{"sync", "os", "reflect", "unique", "weak"}, indirect(t).PkgPath())
}

// hasChannel reports whether t is a struct with a channel, on which the methods of a sample could wait for ever.
func hasChannel(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	for f := range t.Fields() {
		if f.Type.Kind() == reflect.Chan {
			return true
		}
	}
	return false
}

// settable gives access to a field even if it is unexported.
func settable(v reflect.Value) reflect.Value {
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
}

// setToOne sets an addressable value to 1, "1" or true, which most parsers accept.
func setToOne(v reflect.Value, depth int) {
	v = settable(v)
	t := v.Type()
	filled := func(t reflect.Type) reflect.Value {
		elem := reflect.New(t).Elem()
		setToOne(elem, depth-1)
		return elem
	}
	switch kind := t.Kind(); {
	case depth < 0 || isHandle(t) || kind == reflect.Uintptr || hasChannel(t):
	case (kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Map) && t.Elem().Size() > maxSampleBytes:
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1e9, 0).UTC()))
	case t == reflect.TypeFor[error]():
		v.Set(reflect.ValueOf(errors.New("1")))
	case v.CanInt() || v.CanUint() || v.CanFloat():
		v.Set(reflect.ValueOf(1).Convert(t))
	case reflect.TypeFor[string]().ConvertibleTo(t): // also bytes, and any
		v.Set(reflect.ValueOf("1").Convert(t))
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.Pointer:
		v.Set(filled(t.Elem()).Addr())
	case kind == reflect.Slice:
		v.Set(reflect.Append(v, filled(t.Elem())))
	case kind == reflect.Array && t.Len() > 0:
		setToOne(v.Index(0), depth-1)
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(filled(t.Key()), filled(t.Elem()))
	case kind == reflect.Struct:
		for i := range t.NumField() {
			setToOne(v.Field(i), depth-1)
		}
	}
}
