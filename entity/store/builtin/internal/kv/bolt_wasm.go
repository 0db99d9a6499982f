package kv

import "github.com/meshnode/meshnode/internal/disk"

// openFile always opens the model, because bbolt does not build for WebAssembly, which the exact
// simulator uses.
func openFile(fsys disk.FS, path string, _ openMode) (file, error) { return openModel(fsys, path) }
