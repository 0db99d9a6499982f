package exact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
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

// findSource returns the root directory of this module's sources. If dir is not empty, it must be
// in the module. Otherwise findSource uses the first that applies: the working directory's module
// if it is this one, or the version that it requires. It never downloads the module by name, which
// could run somebody else's code.
func findSource(ctx context.Context, dir string) (string, error) {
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
		if out, err := goCommand(ctx, root, "list", "-m", "-f", "{{.Dir}}", modulePath); err == nil {
			if found := strings.TrimSpace(string(out)); found != "" {
				return found, nil
			}
		}
	}
	return "", fmt.Errorf("%w: run this in a checkout of %s or in a module that requires it", ErrNoSource, modulePath)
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
