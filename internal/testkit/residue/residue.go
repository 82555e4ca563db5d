// Package residue searches files for data that should be gone.
package residue

import (
	"bytes"
	"errors"
	"io"
	"io/fs"

	"github.com/klauspost/compress/zstd"

	"github.com/diarchy/diarchy/storage"
)

var zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}

// Find returns the files below a directory that hold a text, as it is or in a zstd frame. Files may vanish meanwhile.
func Find(fsys storage.FS, root, text string) (paths []string, _ error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	defer decoder.Close()
	err = storage.WalkDir(fsys, root, func(path string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && e.Type().IsRegular() {
			content, err = storage.ReadFile(fsys, path)
		}
		if holds(decoder, content, []byte(text)) {
			paths = append(paths, path)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return paths, err
}

func holds(decoder *zstd.Decoder, content, text []byte) bool {
	if bytes.Contains(content, text) {
		return true
	}
	for {
		at := bytes.Index(content, zstdMagic)
		if at < 0 {
			return false
		}
		if decoder.Reset(bytes.NewReader(content[at:])) == nil {
			plain, _ := io.ReadAll(decoder) // other bytes follow the frame
			if bytes.Contains(plain, text) {
				return true
			}
		}
		content = content[at+len(zstdMagic):]
	}
}
