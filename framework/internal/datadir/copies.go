package datadir

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/storage"
)

const copySuffix = ".copy"

// writeWithCopy writes a file and its copy. The copy is written first, so it is never older
// than the file.
func (d *Dir) writeWithCopy(path string, v any) error {
	for _, p := range []string{path + copySuffix, path} {
		if info, err := d.fs.Lstat(p); err == nil && info.IsDir() {
			_ = d.fs.Remove(p) // remove an empty directory that is in the file's place; if it is not empty, the write fails
		}
		if err := writeJSON(d, p, v); err != nil {
			return err
		}
	}
	return nil
}

// readWithCopy reads a file, or its copy if the file is damaged or missing. If both fail,
// the error is about the file.
func readWithCopy[T any](path string, read func(path string) (T, error)) (T, error) {
	v, err := read(path)
	var newer *releaseError
	if err == nil || errors.As(err, &newer) {
		return v, err
	}
	if c, copyErr := read(path + copySuffix); copyErr == nil {
		return c, nil
	}
	return v, err
}

func (d *Dir) copyIsEqual(path string) bool {
	a, err := storage.ReadFile(d.fs, path)
	b, copyErr := storage.ReadFile(d.fs, path+copySuffix)
	return err == nil && copyErr == nil && bytes.Equal(a, b)
}

// releaseError says that a file was written by a release with another format.
type releaseError struct {
	path           string
	format, newest int // newest is the newest format that this release reads
}

func (e *releaseError) Error() string {
	return fmt.Sprintf("%s is of format %d, and this release reads format %d: start the node with the release that wrote it, or a newer one", e.path, e.format, e.newest)
}

// checkFormat distinguishes another release's file from a damaged one.
func checkFormat(path string, format int) error {
	switch {
	case format == dirFormat:
		return nil
	case format <= 0:
		return fmt.Errorf("%s is damaged: it does not say its format", path)
	}
	return &releaseError{path, format, dirFormat}
}
