package runcmd

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/dustin/go-humanize"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/node"
)

// Sizes are in bytes.
const (
	// minMemoryLimit leaves some room beside an idle node, and for one request of the largest size.
	minMemoryLimit = 64 << 20
	maxMemoryLimit = 16 << 40

	// ballastSize is the minimum heap growth between garbage collections.
	ballastSize = 32 << 20
	// ballastPieceSize is the size of each allocation of the ballast.
	ballastPieceSize = 256 << 10
	// minLimitForBallast is the lowest limit that can spare the ballast, which counts against it.
	minLimitForBallast = 16 * ballastSize
)

// ParseMemoryLimit parses the value of --memory-limit, and returns it in bytes.
func ParseMemoryLimit(text string) (int64, error) {
	bytes, err := humanize.ParseBytes(text)
	switch {
	case err != nil || bytes > maxMemoryLimit || strings.Contains(text, ","): // It would read 1,5GiB as 15.
		return 0, errors.New("want a size from 64MiB to 16TiB, such as 512MiB or 4GiB")
	case bytes < minMemoryLimit:
		return 0, fmt.Errorf("that is only %s; want at least 64MiB", humanize.IBytes(bytes))
	}
	return int64(bytes), nil
}

// memorySources has the sizes from which a node's memory limit follows, in bytes. Each is 0 if it is not set or unknown.
type memorySources struct {
	setting int64 // --memory-limit
	goLimit int64 // GOMEMLIMIT
	cgroup  int64
	machine int64
}

// available returns the memory that the node and its app have together, or 0.
func (s memorySources) available() (bytes int64, source string) {
	limitedByCgroup := s.cgroup > 0 && (s.cgroup < s.machine || s.machine == 0)
	if limitedByCgroup {
		return s.cgroup, "the cgroup's limit"
	}
	return s.machine, "the machine's memory"
}

// limit returns the node's limit, and where it comes from. By default, half of the memory is left for the app and for
// the page cache.
func (s memorySources) limit() (bytes int64, source string) {
	available, source := s.available()
	switch {
	case s.setting > 0:
		return s.setting, "--memory-limit"
	case s.goLimit > 0:
		return max(s.goLimit, minMemoryLimit), "GOMEMLIMIT"
	case available > 0:
		return max(available/2, minMemoryLimit), "half of " + source
	}
	return node.DefaultMemory, "the default"
}

// readMemorySources asks the process and the operating system. setting is the value of --memory-limit, or 0.
func readMemorySources(setting int64, log zerolog.Logger) memorySources {
	s := memorySources{setting: setting}
	if limit := debug.SetMemoryLimit(-1); hasGoLimit() && limit != math.MaxInt64 { // A negative value only reads it.
		s.goLimit = limit
	}

	cgroup, err := memlimit.FromCgroup()
	switch {
	case err == nil:
		s.cgroup = int64(min(cgroup, maxMemoryLimit))
	case errors.Is(err, memlimit.ErrNoLimit), errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
	case cmp.Or(s.setting, s.goLimit) == 0:
		log.Warn().Err(err).Msg("cannot read the cgroup's memory limit; if there is one, set --memory-limit")
	}

	if machine, err := memlimit.FromSystem(); err == nil {
		s.machine = int64(min(machine, maxMemoryLimit))
	}
	return s
}

// hasGoLimit reports whether the environment sets the soft limit of the Go runtime, or turns it off.
func hasGoLimit() bool { return os.Getenv("GOMEMLIMIT") != "" }

// limitMemory completes cfg.Limits.Memory. Unless GOMEMLIMIT is set, that is also the soft limit of the Go runtime,
// until undo is called. source says where it comes from.
func limitMemory(cfg *node.Config) (source string, undo func()) {
	sources := readMemorySources(cfg.Limits.Memory, cfg.Logger)
	limit, source := sources.limit()
	cfg.Limits.Memory = limit

	if available, _ := sources.available(); available > 0 && limit > available {
		cfg.Logger.Warn().Int64("limit_bytes", limit).Int64("available_bytes", available).
			Msg("the memory limit exceeds the available memory, so the node may be killed; lower --memory-limit")
	}
	if sources.goLimit > 0 && sources.goLimit < limit {
		cfg.Logger.Warn().Int64("limit_bytes", limit).Int64("gomemlimit_bytes", sources.goLimit).
			Msg("GOMEMLIMIT is below the memory limit, so the node may collect garbage continuously; unset it")
	}

	previous := debug.SetMemoryLimit(-1)
	if !hasGoLimit() {
		debug.SetMemoryLimit(limit)
	}
	ballast := newBallast()
	return source, func() {
		runtime.KeepAlive(ballast)
		debug.SetMemoryLimit(previous)
	}
}

// newBallast makes garbage collection less frequent while its result is alive. By default the
// collector runs whenever the heap doubles. With a live heap of a few megabytes under load, that is
// dozens of times per second, which adds latency.
//
// The ballast is never written, so it mostly uses only address space. It consists of pieces, because the runtime clears
// a whole allocation if any of its pages was used before, and that makes all of it resident.
func newBallast() [][]byte {
	if debug.SetMemoryLimit(-1) < minLimitForBallast {
		return nil
	}
	pieces := make([][]byte, ballastSize/ballastPieceSize)
	for i := range pieces {
		pieces[i] = make([]byte, ballastPieceSize)
	}
	return pieces
}
