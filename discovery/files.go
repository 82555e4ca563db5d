package discovery

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/files/durable"
)

// readBounded reads at most the given number of bytes, and reports whether there were more.
func readBounded(r io.Reader, max int64) (text string, over bool, err error) {
	b, err := io.ReadAll(io.LimitReader(r, max+1))
	if int64(len(b)) > max {
		return string(b[:max]), true, err
	}
	return string(b), false, err
}

// readSmallFile reads a file written by this node. It refuses a file of more than max bytes.
func readSmallFile(path string, max int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, over, err := readBounded(f, max)
	if err != nil {
		return "", err
	}
	if over {
		return "", fmt.Errorf("%s is longer than %d bytes, so it is damaged or not written by diarchy", path, max)
	}
	return text, nil
}

// writeAtomically replaces a file. After a crash the file has either its old or its new
// content. When the function returns, the new content is durable.
func writeAtomically(path string, content []byte) (err error) {
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, filepath.Base(path)+".tmp-")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name()) // fails if the file was already renamed and only the last sync failed
		}
	}()
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err = os.Rename(f.Name(), path); err != nil {
		return err
	}
	return durable.SyncDir(dir)
}
