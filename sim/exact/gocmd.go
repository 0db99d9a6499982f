package exact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const modulePath = "github.com/meshnode/meshnode"

// goCommand runs the go command in dir, for wasip1, and returns its output. It overrides user
// settings that would change the result.
func goCommand(ctx context.Context, dir string, args ...string) ([]byte, error) {
	return goCommandWith(ctx, dir, []string{"GOWORK=off", "GOFLAGS=-mod=readonly", "GOEXPERIMENT="}, args...)
}

// goCommandWith is goCommand with the user's settings, except those in env.
func goCommandWith(ctx context.Context, dir string, env []string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.Env = slices.Concat(os.Environ(), env, []string{"GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0", "GOWASM="})
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	err := cmd.Run()
	switch {
	case err == nil:
		return stdout.Bytes(), nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.Is(err, exec.ErrNotFound):
		return nil, fmt.Errorf("%w: install Go from https://go.dev/dl", ErrNoGo)
	}
	return nil, fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
}

// findRootModule returns the root directory of this module's sources. If dir is not empty, it must be
// in the module. Otherwise findRootModule uses the first that applies: the working directory's module
// if it is this one, or the version that it requires. It never downloads the module by name, which
// could run somebody else's code.
func findRootModule(ctx context.Context, dir string) (string, error) {
	root, path, err := mainModule(ctx, dir)
	switch {
	case errors.Is(err, ErrNoGo) || ctx.Err() != nil:
		return "", err
	case path == modulePath:
		return root, nil
	case dir != "":
		return "", fmt.Errorf("%w: %s is not a folder of module %s", ErrNoSource, dir, modulePath)
	}
	if root != "" {
		if found := moduleDir(ctx, root, modulePath); found != "" {
			return found, nil
		}
	}
	return "", fmt.Errorf("%w: run this in a checkout of %s or in a module that requires it", ErrNoSource, modulePath)
}

// findModule returns the directory of the root module or a nested one. For a nested one, it tries the version that the
// working directory's module requires, and then the module's folder in a checkout.
func findModule(ctx context.Context, dir, module string) (string, error) {
	if module == modulePath {
		return findRootModule(ctx, dir)
	}
	if dir == "" {
		if found := moduleDir(ctx, "", module); found != "" {
			return found, nil
		}
	}
	errMissing := fmt.Errorf("%w: run this in a checkout of %s or in a module that requires %s", ErrNoSource, modulePath, module)
	root, err := findRootModule(ctx, dir)
	if dir == "" && errors.Is(err, ErrNoSource) {
		return "", errMissing
	}
	if err != nil {
		return "", err
	}
	nested := filepath.Join(root, folderOf(module))
	if _, err := os.Stat(filepath.Join(nested, "go.mod")); err != nil {
		return "", errMissing
	}
	return nested, nil
}

// folderOf returns the folder of one of our modules or packages in a checkout.
func folderOf(importPath string) string { return "." + strings.TrimPrefix(importPath, modulePath) }

// moduleDir returns the directory of a module as the module of dir sees it, or "" if it has none.
func moduleDir(ctx context.Context, dir, module string) string {
	out, _ := goCommand(ctx, dir, "list", "-m", "-f", "{{.Dir}}", module) // It fails if the module is not required.
	return strings.TrimSpace(string(out))
}

// mainModule returns the directory and the path of the module that contains dir. root is empty if
// there is none.
func mainModule(ctx context.Context, dir string) (root, path string, err error) {
	if dir != "" {
		if _, err := os.Stat(dir); err != nil {
			return "", "", fmt.Errorf("%w: %w", ErrNoSource, err)
		}
	}
	out, err := goCommand(ctx, dir, "list", "-m", "-f", "{{.Path}}\n{{.Dir}}")
	if err != nil {
		return "", "", err
	}
	path, root, _ = strings.Cut(strings.TrimSpace(string(out)), "\n")
	return root, path, nil
}
