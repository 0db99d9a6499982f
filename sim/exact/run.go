package exact

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"strings"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
	"github.com/tetratelabs/wazero/sys"
)

const (
	DefaultWatchdog = 30 * time.Second
	DefaultMemory   = 4 << 30
)

// startTime is the start of the virtual clock, 2000-01-01 UTC, in ns since 1970.
const startTime = 946_684_800 * int64(time.Second)

// gcPercent is the program's GOGC. It is fixed, because collections take part in the scheduling.
const gcPercent = "400"

// RunConfig configures a run. The fields up to Memory determine the program's behavior. The zero
// value runs the program without arguments and input, with seed 0.
type RunConfig struct {
	Args   []string // without the program's name
	Env    []string // each is NAME=VALUE
	Dir    string   // the program can read this directory, as its root and working directory; empty: none
	Stdin  io.Reader
	Seed   uint64
	Memory uint64 // bytes, rounded down to 64 KiB, at most 4 GiB; 0: DefaultMemory

	Stdout, Stderr io.Writer // nil: discarded
	// Cache is the directory for compiled programs. Empty means DefaultCache. If there is none,
	// each Run compiles the program again.
	Cache string
	// Watchdog is how long, in real time, the virtual clock may fail to advance before Run aborts.
	// 0 means DefaultWatchdog, and a negative value disables the check.
	Watchdog time.Duration
}

const (
	pageSize = 64 << 10
	maxPages = 1 << 16
)

func (cfg RunConfig) withDefaults() (RunConfig, error) {
	cfg.Memory = cmp.Or(cfg.Memory, DefaultMemory)
	cfg.Watchdog = cmp.Or(cfg.Watchdog, DefaultWatchdog)
	if pages := cfg.Memory / pageSize; pages < 1 || pages > maxPages {
		return cfg, fmt.Errorf("%w: %d bytes of memory; want 64 KiB to 4 GiB", ErrConfig, cfg.Memory)
	}
	if cfg.Cache == "" {
		cfg.Cache, _ = DefaultCache() // without a cache folder, nothing is kept
	}
	return cfg, nil
}

// Compile does the slow part of p's first Run ahead of time, and keeps the result in DefaultCache.
func Compile(ctx context.Context, p *Program) error {
	cfg, _ := RunConfig{}.withDefaults() // The zero value is valid.
	engine, err := newEngine(ctx, p, cfg)
	if err == nil {
		engine.close(ctx)
	}
	return err
}

// Run runs p until it exits. A nil error means exit status 0.
func Run(ctx context.Context, p *Program, cfg RunConfig) error {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return err
	}
	if p == nil {
		return fmt.Errorf("%w: none", ErrProgram)
	}
	engine, err := newEngine(ctx, p, cfg)
	if err != nil {
		return err
	}
	clock := &clock{now: startTime}
	return runWithWatchdog(ctx, clock, cfg.Watchdog, func() error {
		// clock.stop aborts the program the next time it reads the clock. Cancelling ctx has no
		// direct effect, because wazero's cancellation checks would make it three times slower.
		return engine.run(context.WithoutCancel(ctx), cfg.module(clock))
	})
}

func (cfg *RunConfig) module(c *clock) wazero.ModuleConfig {
	m := wazero.NewModuleConfig()
	for _, variable := range cfg.Env {
		name, value, _ := strings.Cut(variable, "=")
		m = m.WithEnv(name, value)
	}
	if cfg.Dir != "" {
		m = m.WithFSConfig(wazero.NewFSConfig().WithReadOnlyDirMount(cfg.Dir, "/"))
	}
	return m.
		WithStdin(cfg.Stdin).
		WithStdout(cfg.Stdout).
		WithStderr(cfg.Stderr).
		WithName("program").
		WithArgs(append([]string{"program"}, cfg.Args...)...).
		WithEnv("GOGC", gcPercent).
		// If a memory profile sample is taken while the scheduler allocates a goroutine, it reads
		// past the end of the stack (go1.26). With over 256 MiB of memory that crashes the program.
		WithEnv("GODEBUG", "memprofilerate=0").
		WithRandSource(random(cfg.Seed)).
		WithWalltime(c.walltime, sys.ClockResolution(1)).
		WithNanotime(c.nanotime, sys.ClockResolution(1)).
		WithNanosleep(c.sleep).
		WithOsyield(c.yield)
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

func (e *engine) run(ctx context.Context, m wazero.ModuleConfig) error {
	defer e.close(ctx)
	_, err := e.runtime.InstantiateModule(ctx, e.compiled, m)
	switch exit, exited := errors.AsType[*sys.ExitError](err); {
	case err == nil, exited && exit.ExitCode() == 0:
		return nil
	case exited:
		return &ExitError{Code: exit.ExitCode()}
	}
	return fmt.Errorf("%w: %w", ErrTrap, err)
}

func (e *engine) close(ctx context.Context) {
	_ = e.runtime.Close(ctx)
	_ = e.cache.Close(ctx)
}
