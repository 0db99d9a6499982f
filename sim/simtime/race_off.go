//go:build !race && !wasip1

package simtime

func oneProcessor() (end func()) { return func() {} }
