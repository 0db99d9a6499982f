package main

import (
	"bytes"
	"os"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm"
)

// writePackages writes a deb and an rpm next to the binary.
func writePackages(b binary) error {
	for format, useraddPackage := range map[string]string{"deb": "passwd", "rpm": "/usr/sbin/useradd"} {
		packager, err := nfpm.Get(format)
		if err != nil {
			return err
		}
		info := packageInfo(b)
		info.Depends = []string{useraddPackage}
		var buf bytes.Buffer
		if err := packager.Package(info, &buf); err != nil {
			return err
		}
		if err := os.WriteFile(b.path+"."+format, buf.Bytes(), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func packageInfo(b binary) *nfpm.Info {
	const dir = "deploy/systemd/"
	file := func(src, dst, kind string, mode os.FileMode) *files.Content {
		return &files.Content{Source: src, Destination: dst, Type: kind, FileInfo: &files.ContentFileInfo{Mode: mode, MTime: b.committed}}
	}
	return nfpm.WithDefaults(&nfpm.Info{
		Name:        "meshnode",
		Arch:        b.arch,
		Version:     b.version,
		MTime:       b.committed,
		Section:     "net",
		Maintainer:  "The meshnode authors",
		Description: "Routes each call to the process that owns its key",
		Homepage:    homepage,
		License:     "Apache-2.0",
		Overridables: nfpm.Overridables{
			Contents: files.Contents{
				file(b.path, "/usr/bin/meshnode", files.TypeFile, 0o755),
				file("LICENSE", "/usr/share/doc/meshnode/copyright", files.TypeFile, 0o644),
				file(b.notices(), "/usr/share/doc/meshnode/"+noticesName, files.TypeFile, 0o644),
				file(dir+"meshnode.service", "/usr/lib/systemd/system/meshnode.service", files.TypeFile, 0o644),
				file(dir+"meshnode.yaml", "/etc/meshnode/meshnode.yaml", files.TypeConfigNoReplace, 0o644),
			},
			Scripts: nfpm.Scripts{PostInstall: dir + "postinstall.sh", PreRemove: dir + "preremove.sh"},
			RPM:     nfpm.RPM{BuildHost: "localhost"}, // the real name would make builds differ
		},
	})
}
