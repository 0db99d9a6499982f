package exact

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"strconv"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
	"github.com/tetratelabs/wazero/sys"
)

// Defaults of RunConfig.
const (
	DefaultWatchdog  = 30 * time.Second
	DefaultMemory    = 4 << 30
	DefaultGCPercent = 400
)

// RunConfig configures a run. The fields up to GCPercent determine the program's behavior. The zero
// value runs the program without arguments and input, with seed 0.
type RunConfig struct {
	Args   []string // without the program's name
	Stdin  io.Reader
	Seed   uint64
	Start  time.Time // start of the virtual clock, 1971 to 2200; zero: 2000-01-01 UTC
	Memory uint64    // bytes, rounded down to 64 KiB, at most 4 GiB; 0: DefaultMemory
	// GCPercent is the GOGC setting of the program. It matters because garbage collections take
	// part in the scheduling. 0 means DefaultGCPercent, and a negative value disables collections.
	GCPercent int

	Stdout, Stderr io.Writer // nil: discarded
	// Cache is the directory for compiled programs. Empty means DefaultCache. If there is none,
	// each Run compiles the program again.
	Cache string
	// Watchdog is how long, in real time, the virtual clock may fail to advance before Run aborts.
	// 0 means DefaultWatchdog, and a negative value disables the check.
	Watchdog time.Duration
}

// Result describes the cost of a run.
type Result struct {
	Virtual time.Duration // virtual time that passed in the program
	Wall    time.Duration // real time of the run, without Compile
	Compile time.Duration // real time to compile the program or to load its compiled form
	Sleeps  uint64        // how often the virtual clock moved
	Memory  uint64        // memory size of the program at its end, in bytes
}

const (
	pageSize = 64 << 10
	maxPages = 1 << 16
)

func (cfg RunConfig) withDefaults() (RunConfig, error) {
	if cfg.Start.IsZero() {
		cfg.Start = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	if y := cfg.Start.Year(); y < 1971 || y > 2200 {
		return cfg, fmt.Errorf("%w: start in %d; want 1971 to 2200", ErrConfig, y)
	}
	if cfg.Memory == 0 {
		cfg.Memory = DefaultMemory
	}
	if pages := cfg.Memory / pageSize; pages < 1 || pages > maxPages {
		return cfg, fmt.Errorf("%w: %d bytes of memory; want 64 KiB to 4 GiB", ErrConfig, cfg.Memory)
	}
	if cfg.GCPercent == 0 {
		cfg.GCPercent = DefaultGCPercent
	}
	if cfg.Watchdog == 0 {
		cfg.Watchdog = DefaultWatchdog
	}
	if cfg.Cache == "" {
		cfg.Cache, _ = DefaultCache() // without a cache folder, nothing is kept
	}
	return cfg, nil
}

// Run runs p until it exits. A nil error means exit status 0. The result is also returned with an
// error, unless the program did not start or could not be stopped.
func Run(ctx context.Context, p *Program, cfg RunConfig) (*Result, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	if p == nil {
		return nil, fmt.Errorf("%w: none", ErrProgram)
	}
	began := time.Now()
	engine, err := newEngine(ctx, p, cfg)
	if err != nil {
		return nil, err
	}
	compiled := time.Since(began)
	clock := newClock(cfg.Start)
	began = time.Now()
	memory, err := runWithWatchdog(ctx, clock, cfg.Watchdog, func() (uint64, error) {
		// clock.stop aborts the program the next time it reads the clock. Cancelling ctx has no
		// direct effect, because wazero's cancellation checks would make it three times slower.
		return engine.run(context.WithoutCancel(ctx), cfg.module(clock))
	})
	if errors.Is(err, errAbandoned) {
		return nil, err // clock and engine are still in use
	}
	res := &Result{
		Virtual: time.Duration(clock.now - cfg.Start.UnixNano()), Wall: time.Since(began), Compile: compiled,
		Sleeps: clock.moves.Load(), Memory: memory,
	}
	return res, err
}

// module returns the program's arguments, environment, standard streams, random source and clock.
func (cfg *RunConfig) module(c *clock) wazero.ModuleConfig {
	gc := "off"
	if cfg.GCPercent > 0 {
		gc = strconv.Itoa(cfg.GCPercent)
	}
	m := wazero.NewModuleConfig().
		WithName("program").
		WithArgs(append([]string{"program"}, cfg.Args...)...).
		WithEnv("GOGC", gc).
		// If a memory profile sample is taken while the scheduler allocates a goroutine, it reads
		// past the end of the stack (go1.26). With over 256 MiB of memory that crashes the program.
		WithEnv("GODEBUG", "memprofilerate=0").
		WithRandSource(random(cfg.Seed)).
		WithWalltime(c.walltime, sys.ClockResolution(1)).
		WithNanotime(c.nanotime, sys.ClockResolution(1)).
		WithNanosleep(c.sleep).
		WithOsyield(c.yield)
	if cfg.Stdin != nil {
		m = m.WithStdin(cfg.Stdin)
	}
	if cfg.Stdout != nil {
		m = m.WithStdout(cfg.Stdout)
	}
	if cfg.Stderr != nil {
		m = m.WithStderr(cfg.Stderr)
	}
	return m
}

// random returns a deterministic stream of random bytes for a seed.
func random(seed uint64) io.Reader {
	key := [32]byte{8: 'm', 'e', 's', 'h', 'n', 'o', 'd', 'e', ' ', 'e', 'x', 'a', 'c', 't'}
	binary.LittleEndian.PutUint64(key[:], seed)
	return rand.NewChaCha8(key)
}

// engine is a compiled program that can run once.
type engine struct {
	runtime  wazero.Runtime
	cache    wazero.CompilationCache
	compiled wazero.CompiledModule
}

func newEngine(ctx context.Context, p *Program, cfg RunConfig) (_ *engine, err error) {
	e := &engine{}
	if cfg.Cache != "" {
		dir, err := compiledDir(cfg.Cache, p)
		if err != nil {
			return nil, err
		}
		if e.cache, err = wazero.NewCompilationCacheWithDir(dir); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrCache, err)
		}
	} else {
		e.cache = wazero.NewCompilationCache()
	}
	defer func() {
		if err != nil {
			e.close(ctx)
		}
	}()
	config := wazero.NewRuntimeConfig().WithCompilationCache(e.cache).WithMemoryLimitPages(uint32(cfg.Memory / pageSize))
	e.runtime = wazero.NewRuntimeWithConfig(ctx, config)
	if _, err := wasi_snapshot_preview1.Instantiate(ctx, e.runtime); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTrap, err)
	}
	e.compiled, err = e.runtime.CompileModule(experimental.WithCompilationWorkers(ctx, runtime.GOMAXPROCS(0)), p.Wasm)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrProgram, err)
	}
	return e, nil
}

// run runs the program and releases the engine's resources.
func (e *engine) run(ctx context.Context, m wazero.ModuleConfig) (memory uint64, err error) {
	defer e.close(ctx)
	instance, err := e.runtime.InstantiateModule(ctx, e.compiled, m)
	if instance != nil {
		if m := instance.ExportedMemory("memory"); m != nil {
			memory = uint64(m.Size())
		}
	}
	var exit *sys.ExitError
	switch {
	case err == nil:
		return memory, nil
	case errors.As(err, &exit):
		if exit.ExitCode() == 0 {
			return memory, nil
		}
		return memory, &ExitError{Code: exit.ExitCode()}
	}
	return memory, fmt.Errorf("%w: %w", ErrTrap, err)
}

func (e *engine) close(ctx context.Context) {
	if e.runtime != nil {
		_ = e.runtime.Close(ctx)
	}
	_ = e.cache.Close(ctx)
}
