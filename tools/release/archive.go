package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// file is one file of an archive, a package or an image.
type file struct {
	name string
	mode int64
	data []byte
}

// files returns the content of an archive.
func (t *target) files() ([]file, error) {
	program, err := os.ReadFile(t.program)
	if err != nil {
		return nil, err
	}
	out := []file{{filepath.Base(t.program), 0o755, program}, {"THIRD-PARTY-LICENSES", 0o644, t.notices}}
	for _, name := range []string{"LICENSE", "README.md", "CHANGELOG.md"} {
		text, err := os.ReadFile(filepath.Join(t.source, name))
		if err != nil {
			return nil, err
		}
		out = append(out, file{name, 0o644, text})
	}
	return out, nil
}

func (t *target) writeArchive() error {
	files, err := t.files()
	if err != nil {
		return err
	}
	write, path := writeTar, t.name(".tar.gz")
	if t.os == "windows" {
		write, path = writeZip, t.name(".zip")
	}
	return create(path, func(w io.Writer) error {
		return write(w, strings.TrimSuffix(filepath.Base(t.name("")), ".tar.gz")+"/", files, t.time)
	})
}

func create(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

func writeTar(w io.Writer, dir string, files []file, at time.Time) error {
	z := gzip.NewWriter(w)
	a := tar.NewWriter(z)
	for _, f := range files {
		h := &tar.Header{Typeflag: tar.TypeReg, Name: dir + f.name, Mode: f.mode, Size: int64(len(f.data)), ModTime: at}
		if err := a.WriteHeader(h); err != nil {
			return err
		}
		if _, err := a.Write(f.data); err != nil {
			return err
		}
	}
	return errors.Join(a.Close(), z.Close())
}

func writeZip(w io.Writer, dir string, files []file, at time.Time) error {
	a := zip.NewWriter(w)
	for _, f := range files {
		part, err := a.CreateHeader(&zip.FileHeader{Name: dir + f.name, Method: zip.Deflate, Modified: at})
		if err != nil {
			return err
		}
		if _, err := part.Write(f.data); err != nil {
			return err
		}
	}
	return a.Close()
}
