package main

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// imageUser is the user and group id in the image. The chart and the Dockerfile repeat it.
const imageUser = 65532

// writeImages writes one OCI archive with all architectures, and an archive for "docker load" next
// to each binary.
func writeImages(out string, binaries []binary) error {
	var index v1.ImageIndex = empty.Index
	for _, b := range binaries {
		image, err := buildImage(b)
		if err != nil {
			return err
		}
		if err := tarball.WriteToFile(b.path+".docker.tar", name.MustParseReference("localhost/meshnode:local"), image); err != nil {
			return err
		}
		platform := &v1.Platform{OS: b.os, Architecture: b.arch}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: platform}})
	}
	dir, err := os.MkdirTemp("", "meshnode-image")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	// Tools select an entry of the top-level index by name, and one of a nested index by platform.
	named := v1.Descriptor{Annotations: map[string]string{"org.opencontainers.image.ref.name": "meshnode"}}
	if _, err := layout.Write(dir, mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: index, Descriptor: named})); err != nil {
		return err
	}
	data, err := archiveDir(dir, binaries[0].committed)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(out, "meshnode.oci.tar"), data, 0o644)
}

func buildImage(b binary) (v1.Image, error) {
	root, err := archive([]entry{
		{name: "LICENSE", mode: 0o644, source: "LICENSE"},
		{name: noticesName, mode: 0o644, source: b.notices()},
		{name: "usr/", mode: 0o755},
		{name: "usr/bin/", mode: 0o755},
		{name: "usr/bin/meshnode", mode: 0o755, source: b.path},
		{name: "var/", mode: 0o755},
		{name: "var/lib/", mode: 0o755},
		{name: "var/lib/meshnode/", mode: 0o700, owner: imageUser}, // a Docker volume inherits the owner
	}, b.committed)
	if err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(root)), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err := mutate.ConfigFile(base, &v1.ConfigFile{
		OS:           b.os,
		Architecture: b.arch,
		Created:      v1.Time{Time: b.committed},
		RootFS:       v1.RootFS{Type: "layers"},
		Config: v1.Config{
			User:       fmt.Sprintf("%d:%d", imageUser, imageUser),
			Env:        []string{"PATH=/usr/bin"},
			Entrypoint: []string{"/usr/bin/meshnode"},
			Labels:     map[string]string{"org.opencontainers.image.version": b.version, "org.opencontainers.image.source": homepage},
		},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(image, layer)
}

// entry is a file in an archive, or a directory if its name ends in a slash.
type entry struct {
	name, source string
	data         []byte // the content, if there is no source
	mode         int64
	owner        int
}

func (e entry) read() ([]byte, error) {
	if e.source == "" {
		return e.data, nil
	}
	return os.ReadFile(e.source)
}

func archive(entries []entry, modified time.Time) (_ []byte, err error) {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, e := range entries {
		data, err := e.read()
		if err != nil {
			return nil, err
		}
		header := &tar.Header{Name: e.name, Mode: e.mode, Uid: e.owner, Gid: e.owner, Size: int64(len(data)), ModTime: modified}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(data); err != nil {
			return nil, err
		}
	}
	err = w.Close()
	return buf.Bytes(), err
}

func archiveDir(dir string, modified time.Time) ([]byte, error) {
	entries, err := listFiles(dir, "")
	if err != nil {
		return nil, err
	}
	return archive(entries, modified)
}
