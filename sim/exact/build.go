package exact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// BuildConfig configures a build. The zero value builds the simulated cluster.
type BuildConfig struct {
	// Dir is a directory with this module's sources. If it is empty, Build searches for them.
	Dir string
	// Module is the path of a nested module that has the main package. Empty means the root module.
	Module string
	// Package is the main package, relative to the root of its module. Empty means DefaultPackage.
	Package string
	// Cache is the directory for built programs. Empty means DefaultCache.
	Cache string
	// Progress, if not nil, is called with a description of each slow step.
	Progress func(string)
}

// DefaultPackage is the main package of the simulated cluster.
const DefaultPackage = "./sim/exact/simulator"

func DefaultCache() (string, error) {
	base, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrCache, err)
	}
	return filepath.Join(base, "meshnode", "exact"), nil
}

// Build returns the program for cfg: a cached one, or else one built by the go command, which takes
// up to a minute or so.
func Build(ctx context.Context, cfg BuildConfig) (*Program, error) {
	cfg.Module = cmp.Or(cfg.Module, modulePath)
	cfg.Package = cmp.Or(cfg.Package, DefaultPackage)
	if cfg.Progress == nil {
		cfg.Progress = func(string) {}
	}
	if cfg.Cache == "" {
		dir, err := DefaultCache()
		if err != nil {
			return nil, err
		}
		cfg.Cache = dir
	}
	dir, err := findModule(ctx, cfg.Dir, cfg.Module)
	if err != nil {
		return nil, err
	}
	src, err := collect(ctx, dir, cfg.Module, cfg.Package)
	if err != nil {
		return nil, err
	}
	hash, err := src.hash()
	if err != nil {
		return nil, err
	}
	store := programCache(cfg.Cache)
	if p := store.load(hash); p != nil {
		return p, nil
	}
	cfg.Progress(fmt.Sprintf("building %s for wasip1 with %s (once for these sources)", cfg.Package, src.goVersion))
	p, err := src.build(ctx, cfg.Cache)
	if err != nil {
		return nil, err
	}
	return p, store.save(hash, p)
}

// build builds a copy of the sources in a temporary directory below cache.
func (s *sources) build(ctx context.Context, cache string) (_ *Program, err error) {
	if err := os.MkdirAll(cache, 0o700); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCache, err)
	}
	dir, err := os.MkdirTemp(cache, buildPrefix)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCache, err)
	}
	defer func() {
		if rmErr := os.RemoveAll(dir); rmErr != nil && err == nil {
			err = fmt.Errorf("%w: %w", ErrCache, rmErr)
		}
	}()
	if err := s.copyTo(filepath.Join(dir, "src")); err != nil {
		return nil, err
	}
	out := filepath.Join(dir, "program.wasm")
	args := append([]string{"build", "-o", out}, buildFlags...)
	if _, err := goCommand(ctx, filepath.Join(dir, "src", s.folder), append(args, s.pkg)...); err != nil {
		if errors.Is(err, ErrNoGo) || ctx.Err() != nil {
			return nil, err
		}
		return nil, fmt.Errorf("%w: %w", ErrBuild, err)
	}
	wasm, err := os.ReadFile(out)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBuild, err)
	}
	return NewProgram(wasm, s.goVersion), nil
}
