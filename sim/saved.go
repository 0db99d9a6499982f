package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/textfile"
	"github.com/meshnode/meshnode/sim/internal/record"
	"github.com/meshnode/meshnode/sim/scenario"
)

// packageDir is where go test has started this process. A test may change the working directory.
var packageDir, _ = os.Getwd()

// runSaved runs each of the test's saved schedules as a subtest. Each gets a process of its own, because the test's
// variables must start as they did when the schedule was found.
func runSaved(t *testing.T) {
	t.Helper()
	test := t.Name()
	files, _ := fs.Glob(os.DirFS(packageDir), filepath.ToSlash(scenario.ScheduleDir(test))+"/*.yaml") // The directory's name is escaped.
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Helper()
			if err := runInSubprocess(t, test, file); err != nil {
				t.Errorf("%s: %v\nreplay: meshnode sim test . --replay %[1]s", file, err)
			}
		})
	}
}

func runInSubprocess(t *testing.T, test, file string) error {
	text, err := textfile.Read(filepath.Join(packageDir, file))
	if err != nil {
		return err
	}
	saved, err := scenario.ParseSchedule(bytes.NewReader(text))
	if err != nil {
		return err
	}
	if saved.Test != test {
		return errUnfit(fmt.Errorf("it is for %s", saved.Test))
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(t.Context(), self, "-test.run", record.Pattern(test), "-test.v", "-test.paniconexit0")
	if deadline, ok := t.Deadline(); ok { // A hang must not outlive this process.
		cmd.Args = append(cmd.Args, "-test.timeout", (time.Until(deadline) * 9 / 10).String())
	}
	cmd.Dir = packageDir
	cmd.Env = append(os.Environ(), record.ScheduleEnv+"="+saved.String(), "GOMAXPROCS=1") // as in the search
	output, err := cmd.CombinedOutput()
	if err == nil && !bytes.Contains(output, []byte("--- PASS: "+test+" ")) {
		err = errors.New("the test has not passed in a process of its own, which gets the environment but no flags")
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, bytes.TrimSpace(output))
	}
	return nil
}

// savedSchedule returns the schedule that this process shall run for the test, or nil.
func savedSchedule(t *testing.T) *scenario.Schedule {
	t.Helper()
	text := os.Getenv(record.ScheduleEnv)
	if text == "" {
		return nil
	}
	saved, err := scenario.ParseSchedule(strings.NewReader(text))
	if err != nil {
		t.Fatalf("%s: %v", record.ScheduleEnv, err)
	}
	if saved.Test != t.Name() { // a parent or a subtest of that test
		return nil
	}
	return saved
}

func errUnfit(why error) error {
	return fmt.Errorf("the saved schedule no longer fits the test: %w; edit the file, or delete it and search again", why)
}

// checkSavedWasUsed fails if the test's function has returned without running what was saved.
func (c *Cluster) checkSavedWasUsed() error {
	switch {
	case c.saved == nil || c.chaos.Load() != nil:
		return nil
	case c.saved.Duration > 0:
		return errUnfit(errors.New("the test does not call Chaos"))
	}
	if err := c.saved.CheckFit(c.cfg.Nodes, scenario.Allowed{}); err != nil {
		return errUnfit(err)
	}
	return nil
}
