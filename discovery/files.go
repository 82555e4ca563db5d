package discovery

import (
	"fmt"
	"io"

	"github.com/diarchy/diarchy/storage"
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
func readSmallFile(fsys storage.FS, path string, max int64) (string, error) {
	f, err := storage.Open(fsys, path)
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
