// Package npm installs and builds Node.js projects for tests and benchmarks. It works in copies, so that the checkout
// stays clean, and several runs do not disturb each other.
package npm

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Run runs npm in dir. It runs no install scripts, because some report to analytics services.
func Run(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, "npm", append(args, "--prefix", dir, "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("npm %v in %s: %w\n%s", args, dir, err, out)
	}
	return nil
}

// Copy copies a project, without what was installed or built in it.
func Copy(project, dir string) error {
	entries, err := os.ReadDir(project)
	if err != nil {
		return err
	}
	args := []string{"-R"}
	for _, entry := range entries {
		if name := entry.Name(); name != "node_modules" && name != "dist" && name != "build" {
			args = append(args, filepath.Join(project, name))
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if out, err := exec.Command("cp", append(args, dir)...).CombinedOutput(); err != nil {
		return fmt.Errorf("copying %s: %w: %s", project, err, out)
	}
	return nil
}

// Install copies a project to dir, and installs its locked packages there.
func Install(ctx context.Context, project, dir string) error {
	if err := Copy(project, dir); err != nil {
		return err
	}
	return Run(ctx, dir, "ci")
}

// SDK returns the folder of an SDK, such as "python", in the checkout tree. Before 0.6 the SDKs were in the root.
func SDK(tree, language string) string {
	if dir := filepath.Join(tree, "sdk", language); exists(dir) {
		return dir
	}
	return filepath.Join(tree, "entity/sdk", language)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// BuildSDK builds the TypeScript SDK of the checkout tree in dir.
func BuildSDK(ctx context.Context, tree, dir string) error {
	if err := Install(ctx, SDK(tree, "typescript"), dir); err != nil {
		return err
	}
	return Run(ctx, dir, "run", "build")
}

// InstallPacked installs in dir the files that a built project would publish.
func InstallPacked(ctx context.Context, project, dir string) error {
	if err := Run(ctx, project, "pack", "--pack-destination", dir); err != nil {
		return err
	}
	tarballs, _ := filepath.Glob(filepath.Join(dir, "*.tgz")) // The pattern is valid.
	return Run(ctx, dir, append([]string{"install"}, tarballs...)...)
}
