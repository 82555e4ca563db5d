package main

import (
	"io"
	"os"
	"path/filepath"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
)

// writePackage writes a Debian package. Its files are in deploy/debian and deploy/systemd.
func (t *target) writePackage() error {
	notices := filepath.Join(filepath.Dir(t.program), "THIRD-PARTY-LICENSES")
	if err := os.WriteFile(notices, t.notices, 0o644); err != nil {
		return err
	}
	at := func(name string) string { return filepath.Join(t.source, name) }
	content := func(from, to, kind string, mode os.FileMode) *files.Content {
		return &files.Content{
			Source: from, Destination: to, Type: kind,
			FileInfo: &files.ContentFileInfo{Owner: "root", Group: "root", Mode: mode, MTime: t.time},
		}
	}
	const doc = "/usr/share/doc/diarchy/"
	info := nfpm.WithDefaults(&nfpm.Info{
		Name: "diarchy", Arch: t.arch, Platform: t.os, Version: t.version, Section: "database", Priority: "optional", MTime: t.time,
		Maintainer: "The authors of Diarchy <noreply@github.com>", Homepage: "https://github.com/diarchy/diarchy", License: "MPL-2.0",
		Description: "replicated state machines\nDiarchy executes the same commands, in the same order, on a group of nodes.\nGroups use raft or Viewstamped Replication. A key-value store is built in.",
		Overridables: nfpm.Overridables{
			Depends:    []string{"adduser"},
			Recommends: []string{"ca-certificates"}, // for backups to S3
			Contents: files.Contents{
				content(t.program, "/usr/bin/diarchy", files.TypeFile, 0o755),
				content(at("deploy/debian/node.hcl"), "/etc/diarchy/node.hcl", files.TypeConfig, 0o644),
				content(at("deploy/systemd/diarchy.service"), "/usr/lib/systemd/system/diarchy.service", files.TypeFile, 0o644),
				content(at("deploy/systemd/plugin-user.conf"), "/usr/share/diarchy/plugin-user.conf", files.TypeFile, 0o644),
				content(at("deploy/debian/copyright"), doc+"copyright", files.TypeFile, 0o644),
				content(at("README.md"), doc+"README.md", files.TypeFile, 0o644),
				content(at("docs/operating/cluster.md"), doc+"docs/operating/cluster.md", files.TypeFile, 0o644), // node.hcl refers to it, by way of the README
				content(at("CHANGELOG.md"), doc+"CHANGELOG.md", files.TypeFile, 0o644),
				content(notices, doc+"THIRD-PARTY-LICENSES", files.TypeFile, 0o644),
			},
			Scripts: nfpm.Scripts{
				PostInstall: at("deploy/debian/postinst"), PreRemove: at("deploy/debian/prerm"), PostRemove: at("deploy/debian/postrm"),
			},
		},
	})
	if err := nfpm.PrepareForPackager(info, "deb"); err != nil {
		return err
	}
	return create(t.name(".deb"), func(w io.Writer) error { return deb.Default.Package(info, w) })
}
