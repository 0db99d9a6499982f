package exact

import (
	"context"
	_ "embed" // for sockaddrSource
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

//go:embed sockaddr/sockaddr.go
var sockaddrSource []byte

// BuildTest returns the test binary of the package in dir, which may belong to any module. It changes no file there. The
// go command's own cache makes a second build quick.
func BuildTest(ctx context.Context, dir string) (*Program, error) {
	run := func(args ...string) ([]byte, error) { return goCommandWith(ctx, dir, nil, args...) }
	env, err := run("env", "GOVERSION", "GOMOD")
	if err != nil {
		return nil, err
	}
	goVersion, goMod, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	temp, err := os.MkdirTemp("", "meshnode-exact-")
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCache, err)
	}
	defer os.RemoveAll(temp)
	overlay, err := writeOverlay(temp, goMod)
	if err != nil {
		return nil, err
	}
	out := filepath.Join(temp, "test.wasm")
	// With -mod=readonly, a vendor directory does not have to match the changed go.mod.
	if _, err := run(append([]string{"test", "-c", "-vet=off", "-mod=readonly", "-overlay", overlay, "-o", out}, buildFlags...)...); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBuild, err)
	}
	wasm, err := os.ReadFile(out)
	if err != nil {
		return nil, fmt.Errorf("%w: the package has no tests for wasip1", ErrBuild)
	}
	return NewProgram(wasm, goVersion), nil
}

// writeOverlay returns a file for the go command's flag -overlay, with which the module of goMod uses package sockaddr.
func writeOverlay(temp, goMod string) (path string, _ error) {
	const stub = ".meshnode-sockaddr" // The path is relative, because it becomes a part of the program.
	mod, err := os.ReadFile(goMod)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNoSource, err)
	}
	replace := map[string]string{}
	for name, data := range map[string][]byte{
		"go.mod":              withSockaddr(mod, stub),
		stub + "/go.mod":      []byte(sockaddrMod),
		stub + "/sockaddr.go": sockaddrSource,
	} {
		replace[filepath.Join(filepath.Dir(goMod), name)] = filepath.Join(temp, name)
		if err := writeFile(filepath.Join(temp, name), data); err != nil {
			return "", err
		}
	}
	overlay, _ := json.Marshal(map[string]any{"Replace": replace}) // It has only strings.
	path = filepath.Join(temp, "overlay.json")
	return path, writeFile(path, overlay)
}
