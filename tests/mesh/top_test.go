//go:build process && linux

package mesh

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// openTerminal opens a pseudo-terminal and returns its master and slave ends.
func openTerminal(t *testing.T, rows, columns uint16) (screen, programs *os.File) {
	t.Helper()
	open := func(name string) *os.File {
		f, err := os.OpenFile(name, os.O_RDWR|syscall.O_NOCTTY, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	screen = open("/dev/ptmx")
	fd := int(screen.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil { // unlock the other end
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: rows, Col: columns}); err != nil {
		t.Fatal(err)
	}
	return screen, open(fmt.Sprint("/dev/pts/", n))
}

// sequence matches the escape sequences that move the cursor up, erase or change the colour.
var sequence = regexp.MustCompile("^\x1b\\[([0-9]*)([AJm])")

// firstOverflow returns the first line that does not fit on a screen of this size, or "".
func firstOverflow(text string, rows, columns int) string {
	row := 0
	for line := range strings.Lines(text) {
		column := 0
		for rest := line; rest != ""; {
			if s := sequence.FindStringSubmatch(rest); s != nil {
				if s[2] == "A" {
					up, _ := strconv.Atoi(s[1])
					row -= up
				}
				rest = rest[len(s[0]):]
				continue
			}
			r := []rune(rest)[0]
			rest = rest[len(string(r)):]
			switch r {
			case '\r':
				column = 0
			case '\n':
				row++
			default:
				column++
			}
			if row < 0 || row >= rows || column > columns {
				return line
			}
		}
	}
	return ""
}

// TestTopOnATerminal runs meshnode top on an 80x24 terminal. The output must fit the screen, and
// Ctrl-C must exit and restore the terminal.
func TestTopOnATerminal(t *testing.T) {
	const rows, columns = 24, 80
	c := fixture.StartCluster(t, 3, fixture.Config{Flags: []string{"--zone", "a-zone-with-a-long-name"}})
	screen, programs := openTerminal(t, rows, columns)
	before, err := unix.IoctlGetTermios(int(programs.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(fixture.Meshnode(t), "top", "--addr", c.Node(0).Addr)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = programs, programs, programs
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	p := fixture.Launch(t, "top", cmd)
	go func() { _, _ = io.Copy(p.Log, screen) }()
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		_, latest, _ := strings.Cut(p.Log.String(), "3 members")
		return strings.Contains(latest, "3 members")
	}, func() string { return "two views of three members, not " + p.Log.String() })
	if _, err := screen.WriteString("\x03"); err != nil {
		t.Fatal(err)
	}
	if status := p.Wait(); status != 0 {
		t.Errorf("status %d", status)
	}
	if line := firstOverflow(p.Log.String(), rows, columns); line != "" {
		t.Errorf("this leaves the screen: %q", line)
	}
	if after, err := unix.IoctlGetTermios(int(programs.Fd()), unix.TCGETS); err != nil || *after != *before {
		t.Errorf("the terminal was %+v, and is %+v (%v)", before, after, err)
	}
}
