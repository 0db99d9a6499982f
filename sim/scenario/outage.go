package scenario

import (
	"errors"
	"fmt"
	"slices"
)

// The modes of an outage. They are the values of sim.OutageMode, which describes them.
const (
	FailBefore = "fail-before"
	FailAfter  = "fail-after"
	HangBefore = "hang-before"
	HangAfter  = "hang-after"
	RunLate    = "run-late"
)

// OutageModes returns all values of Fault.Mode.
func OutageModes() []string { return []string{FailBefore, FailAfter, HangBefore, HangAfter, RunLate} }

// checkOutage checks the settings that only an outage has.
func (f *Fault) checkOutage() error {
	switch {
	case f.Do != Outage && f.Dependency+f.Mode != "":
		return errors.New("dependency, mode: only an outage has these")
	case f.Do != Outage:
		return nil
	case f.Dependency == "":
		return errors.New("dependency: want the name of a sim.Dependency")
	case !slices.Contains(OutageModes(), f.Mode):
		return fmt.Errorf("mode: %q; want one of %v", f.Mode, OutageModes())
	}
	return nil
}
