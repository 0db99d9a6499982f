//go:build process && linux

package fault

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// slowDisk slows the database's disk if there is one, and otherwise that of the victim, across its restarts.
func slowDisk(t Target) func() {
	if t.Store.Program != "" {
		return delaySyncs(t.T, t.Amount, fixture.ProcessesBelow(os.Getpid(), t.Store.Program)...)
	}
	var repairs []func()
	stop := t.Victim.Follow(func(p *fixture.Process) {
		if !p.HasExited() {
			repairs = append(repairs, delaySyncs(t.T, t.Amount, p.PID()))
		}
	})
	return func() {
		stop()
		Together(repairs...)()
	}
}

// delaySyncs makes each fsync of some processes, and of their new children, take d longer.
func delaySyncs(t *testing.T, d time.Duration, pids ...int) (repair func()) {
	cmd := exec.Command("strace", "-f", "-e", "signal=none", "-e", "trace=fsync,fdatasync",
		"-e", fmt.Sprint("inject=fsync,fdatasync:delay_enter=", d.Microseconds()))
	for _, pid := range pids {
		cmd.Args = append(cmd.Args, "-p", strconv.Itoa(pid))
	}
	var trace testkit.Log
	cmd.Stderr = &trace
	fixture.Must(t, cmd.Start())
	return func() {
		_ = cmd.Process.Kill() // The kernel then resumes the processes. If they have exited, so has strace.
		_ = cmd.Wait()
		isAlive := len(pids) == 0 || syscall.Kill(pids[0], 0) == nil
		if cmd.ProcessState.ExitCode() > 0 && isAlive && !strings.Contains(trace.String(), "attached") {
			t.Errorf("strace cannot slow the disk: %s", trace.String())
		}
		t.Logf("%d syncs were delayed by %v", strings.Count(trace.String(), "(DELAYED)"), d)
	}
}

const delayDevice = "delay0"

// slowLink delays each packet that the victim sends. Not every kernel has netem, so the host routes its packets into
// a TUN device, gets them back later, and then forwards them.
func slowLink(t Target) func() {
	h, d := t.Victim.Host, t.Amount
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	fixture.Must(t.T, err)
	request, err := unix.NewIfreq(delayDevice)
	fixture.Must(t.T, err)
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fixture.Must(t.T, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	device := os.NewFile(uintptr(fd), delayDevice)
	fixture.MustExecute(t.T, "ip", "link", "set", delayDevice, "netns", h.Namespace)
	h.Shell(fmt.Sprintf(`
		cd /proc/sys/net/ipv4
		echo 1 | tee ip_forward conf/%[1]s/accept_local
		echo 0 | tee conf/all/rp_filter conf/%[1]s/rp_filter
		ip link set %[1]s up
		ip route add default dev %[1]s src %[2]s table 1
		ip rule add iif lo table 1`, delayDevice, h.IP))

	var echoing sync.WaitGroup
	echoing.Go(func() { t.T.Logf("%d packets were delayed by %v", echoLate(device, d), d) })
	return func() {
		h.Shell("ip rule del iif lo table 1")
		time.Sleep(d) // for the packets under way
		fixture.Must(t.T, device.Close())
		echoing.Wait()
	}
}

// echoLate writes each packet back after d, in order, until the device is closed. It returns their number.
func echoLate(device *os.File, d time.Duration) (count int) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 1<<14)
	go func() {
		defer close(packets)
		buffer := make([]byte, 1<<16)
		for {
			size, err := device.Read(buffer)
			if err != nil {
				return
			}
			packets <- packet{bytes.Clone(buffer[:size]), time.Now().Add(d)}
		}
	}()
	for p := range packets {
		time.Sleep(time.Until(p.due))
		if _, err := device.Write(p.data); err == nil {
			count++
		}
	}
	return count
}
