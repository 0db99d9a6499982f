package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const typescriptSDK = "entity/sdk/typescript/"

// writeNPM writes one package per binary, and the SDK's package, which optionally depends on them all.
func writeNPM(out string, binaries []binary, registry bool) error {
	dir, err := os.MkdirTemp("", "meshnode-sdk")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	files, err := compileTypeScript(dir)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(typescriptSDK + "package.json")
	if err != nil {
		return err
	}
	var sdk map[string]any
	if err := json.Unmarshal(text, &sdk); err != nil {
		return err
	}
	optional := map[string]string{}
	nodeName := strings.NewReplacer("windows", "win32", "amd64", "x64").Replace
	for _, b := range binaries {
		name := nodeName("meshnode-" + b.os + "-" + b.arch)
		// npm resolves this path from the SDK's tarball, so it never asks a registry for the name.
		optional[name] = "file:" + name + "-" + b.version + ".tgz"
		if registry {
			optional[name] = b.version
		}
		manifest := map[string]any{
			"name": name, "description": "The meshnode command for " + b.os + "/" + b.arch,
			"license": sdk["license"], "repository": sdk["repository"],
			"os": []string{nodeName(b.os)}, "cpu": []string{nodeName(b.arch)}, "preferUnplugged": true,
		}
		if err := writeTarball(out, b, manifest, []entry{
			{name: "package/bin/meshnode" + b.suffix(), mode: 0o755, source: b.path},
			{name: "package/" + noticesName, mode: 0o644, source: b.notices()},
		}); err != nil {
			return err
		}
	}
	for _, key := range []string{"scripts", "devDependencies", "files"} {
		delete(sdk, key)
	}
	sdk["bin"], sdk["optionalDependencies"] = map[string]string{"meshnode": "bin/meshnode.js"}, optional
	return writeTarball(out, binaries[0], sdk, append(files,
		entry{name: "package/bin/meshnode.js", mode: 0o755, source: "tools/release/launcher.js"},
		entry{name: "package/README.md", mode: 0o644, source: typescriptSDK + "README.md"}))
}

// compileTypeScript builds a copy of the SDK in dir, so that no stale file of the checkout is packed.
func compileTypeScript(dir string) ([]entry, error) {
	if err := os.CopyFS(filepath.Join(dir, "src"), os.DirFS(typescriptSDK+"src")); err != nil {
		return nil, err
	}
	for _, name := range []string{"package.json", "package-lock.json", "tsconfig.json"} {
		data, err := os.ReadFile(typescriptSDK + name)
		if err != nil {
			return nil, err
		}
		if err := writeFile(filepath.Join(dir, name), data); err != nil {
			return nil, err
		}
	}
	cmd := exec.Command("npm", "run", "prepare")
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile the SDK: %w\n%s", err, output)
	}
	return listFiles(filepath.Join(dir, "dist"), "package/dist/")
}

// writeTarball writes an npm package with the version and timestamp of b.
func writeTarball(out string, b binary, manifest map[string]any, files []entry) error {
	manifest["version"] = b.version
	text, err := json.MarshalIndent(manifest, "", "  ")
	if err != nil {
		return err
	}
	data, err := archive(append(files,
		entry{name: "package/package.json", mode: 0o644, data: text},
		entry{name: "package/LICENSE", mode: 0o644, source: "LICENSE"}), b.committed)
	if err != nil {
		return err
	}
	var buf bytes.Buffer
	w := gzip.NewWriter(&buf)
	_, err = w.Write(data)
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	return writeFile(filepath.Join(out, "npm", fmt.Sprintf("%s-%s.tgz", manifest["name"], b.version)), buf.Bytes())
}
