//go:build !linux

package disk

func (s systemFile) Sync() error { return Classify(s.f.Sync()) }
