package exact

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
)

var (
	ErrNoGo     = errors.New("exact: no go command")
	ErrNoSource = errors.New("exact: no sources to build from")
	ErrBuild    = errors.New("exact: the build failed")
	ErrCache    = errors.New("exact: cache")
	ErrProgram  = errors.New("exact: not a stored program")
	ErrConfig   = errors.New("exact: bad configuration")
	ErrStuck    = errors.New("exact: virtual time stands still")
	ErrTrap     = errors.New("exact: the program trapped")
)

// ExitError reports that a program exited with a nonzero status.
type ExitError struct{ Code uint32 }

func (e *ExitError) Error() string {
	return fmt.Sprintf("exact: the program ended with status %d", e.Code)
}

// Program is a WebAssembly module for Run. It is immutable.
type Program struct {
	Wasm      []byte
	Hash      string // SHA-256 of Wasm, in hex
	GoVersion string // version of the compiler, such as "go1.27.0"
}

// maxWasm limits the size of a module that is read. Go's modules have around 20 MB.
const maxWasm = 256 << 20

func NewProgram(wasm []byte, goVersion string) *Program {
	sum := sha256.Sum256(wasm)
	return &Program{Wasm: wasm, Hash: hex.EncodeToString(sum[:]), GoVersion: goVersion}
}

// Pack writes p in its storage format: the gzipped module, with the Go version as the comment in
// the gzip header.
func (p *Program) Pack(w io.Writer) error {
	z := gzip.NewWriter(w)
	z.Comment = p.GoVersion
	if _, err := z.Write(p.Wasm); err != nil {
		return err
	}
	return z.Close()
}

// Unpack reads a program written by Pack. It returns ErrProgram for any other data.
func Unpack(r io.Reader) (*Program, error) {
	z, err := gzip.NewReader(r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrProgram, err)
	}
	var wasm bytes.Buffer
	n, err := io.Copy(&wasm, io.LimitReader(z, maxWasm+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrProgram, err)
	case n > maxWasm:
		return nil, fmt.Errorf("%w: over %d bytes", ErrProgram, maxWasm)
	case !bytes.HasPrefix(wasm.Bytes(), []byte("\x00asm")):
		return nil, fmt.Errorf("%w: not WebAssembly", ErrProgram)
	}
	return NewProgram(wasm.Bytes(), z.Comment), nil
}
