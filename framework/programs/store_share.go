package programs

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/storage"
)

// Share is Put for a bundle that comes from a node's store, this one or another. If the store has the same bundle for
// another group, it makes a hard link to that file, and does not read b's files. So many groups of one program take
// the room of one.
//
// A client's bundle must go through Put, or a head alone would get it another group's program.
func (s *Store) Share(ctx context.Context, group string, b Bundle) error {
	return s.put(ctx, group, b, true)
}

// linkTwin reports whether it has made "path" a link to a whole bundle with this head.
func (s *Store) linkTwin(path string, h Head) bool {
	if s.fs != storage.OS {
		return false
	}
	_, build, _ := strings.Cut(fileName(Ref{Machine: h.Machine()}), "-")
	names, _ := s.fs.ReadDir(s.dir) // without them, the bundle is written
	for _, name := range names {
		if !strings.HasSuffix(name, "-"+build) || os.Link(filepath.Join(s.dir, name), path) != nil {
			continue
		}
		// The link is checked, and not the twin's name, which may stand for another file by now.
		if s.read(path, h.Machine(), func(twin Bundle) error { return twin.checkWhole(h) }) == nil {
			return true
		}
		if s.remove(path) != nil {
			break
		}
	}
	return false
}

var errOtherSignature = errors.New("it has another signature")

func (b Bundle) checkWhole(want Head) error {
	if b.Signature != want.Signature {
		return errOtherSignature
	}
	_, err := b.WriteTo(io.Discard)
	return err
}
