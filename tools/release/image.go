package main

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"errors"
	"io"
	"os"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// imageUser is the id of the user that runs the program in the image. Images without /etc/passwd
// commonly use this id.
const imageUser = 65532

// writeImage writes an image for 'docker load'. It contains the program, the certificate
// authorities that it needs for backups to S3, and a data directory.
func (t *target) writeImage() error {
	program, err := os.ReadFile(t.program)
	if err != nil {
		return err
	}
	files, err := imageFiles(program, t.notices, t.time)
	if err != nil {
		return err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files)), nil })
	if err != nil {
		return err
	}
	config := &v1.ConfigFile{OS: t.os, Architecture: t.arch, Created: v1.Time{Time: t.time}, Config: v1.Config{
		Entrypoint: []string{"/usr/bin/diarchy"}, Cmd: []string{"agent", "--dev"}, User: "65532:65532",
		Env:          []string{"DIARCHY_DATA_DIR=/var/lib/diarchy"},
		Volumes:      map[string]struct{}{"/var/lib/diarchy": {}},
		ExposedPorts: map[string]struct{}{"7946/tcp": {}, "7946/udp": {}, "7950/tcp": {}, "7960/tcp": {}},
		Labels: map[string]string{
			"org.opencontainers.image.title": "diarchy", "org.opencontainers.image.version": t.version, "org.opencontainers.image.licenses": "MPL-2.0",
		},
	}}
	image, err := mutate.ConfigFile(empty.Image, config)
	if err != nil {
		return err
	}
	image, err = mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: config.Created, CreatedBy: "make release"}})
	if err != nil {
		return err
	}
	tag, err := name.NewTag("diarchy:" + strings.ReplaceAll(t.version, "+", "-"))
	if err != nil {
		return err
	}
	return tarball.WriteToFile(t.name(".image.tar"), tag, image)
}

func imageFiles(program, notices []byte, at time.Time) ([]byte, error) {
	var out bytes.Buffer
	a := tar.NewWriter(&out)
	var errs []error
	dir := func(name string, owner int, mode int64) {
		errs = append(errs, a.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: name, Uid: owner, Gid: owner, Mode: mode, ModTime: at}))
	}
	regular := func(name string, mode int64, data []byte) {
		errs = append(errs, a.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: mode, Size: int64(len(data)), ModTime: at}))
		_, err := a.Write(data)
		errs = append(errs, err)
	}
	dir("etc/", 0, 0o755)
	dir("etc/ssl/", 0, 0o755)
	dir("etc/ssl/certs/", 0, 0o755)
	regular("etc/ssl/certs/ca-certificates.crt", 0o644, authorities())
	dir("usr/", 0, 0o755)
	dir("usr/bin/", 0, 0o755)
	regular("usr/bin/diarchy", 0o755, program)
	dir("usr/share/", 0, 0o755)
	dir("usr/share/doc/", 0, 0o755)
	dir("usr/share/doc/diarchy/", 0, 0o755)
	regular("usr/share/doc/diarchy/THIRD-PARTY-LICENSES", 0o644, notices)
	dir("var/", 0, 0o755)
	dir("var/lib/", 0, 0o755)
	dir("var/lib/diarchy/", imageUser, 0o700)
	return out.Bytes(), errors.Join(append(errs, a.Close())...)
}

// authorities returns the certificate authorities that Mozilla trusts, as PEM. It leaves out
// those that are trusted with restrictions, which PEM cannot express.
func authorities() []byte {
	var out []byte
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return out
}
