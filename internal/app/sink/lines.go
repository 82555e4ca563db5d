package sink

import (
	"fmt"
	"io"
	"os"

	"github.com/diarchy/diarchy/internal/protocol/consuming"
)

// A file is what WriteLines needs of an *os.File.
type file interface {
	Name() string
	Stat() (os.FileInfo, error)
	Sync() error
}

// writeBytes is about the size of one write. A pipe makes room in steps of a page, so a slow reader's progress shows no sooner.
const writeBytes = 4 << 10

// WriteLines writes a line for each event. It syncs a regular file before it acknowledges them.
func WriteLines(w io.Writer, b *consuming.Batch) error {
	f, info := regularFile(w)
	var lines []byte
	if beginsTurn := b.Previous == ""; beginsTurn && f != nil && mayEndMidLine(f, info) {
		lines = append(lines, '\n')
	}
	p := newProgress(b)
	if f != nil {
		p.sync = func() error { return unwritten(f.Sync()) }
	}
	for _, e := range b.Events {
		lines = append(append(lines, encode(e)...), '\n')
		if len(lines) < writeBytes && e.ID != b.Last {
			continue
		}
		if _, err := w.Write(lines); err != nil {
			return unwritten(err)
		}
		if err := p.delivered(e.ID); err != nil {
			return err
		}
		lines = lines[:0]
	}
	return nil
}

func unwritten(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write the events, which will be delivered again: %w", err)
}

// regularFile returns nil for any other writer.
func regularFile(w io.Writer) (file, os.FileInfo) {
	if f, ok := w.(file); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return f, info
		}
	}
	return nil, nil
}

// mayEndMidLine reports whether a crash or a full disk may have cut the last line short. A shell opens the file only for
// writing, and not every system can open it again as /dev/stdout.
func mayEndMidLine(f file, info os.FileInfo) bool {
	if info.Size() == 0 {
		return false
	}
	reader, err := os.Open(f.Name())
	if err != nil {
		return true
	}
	defer reader.Close()
	var last [1]byte
	_, err = reader.ReadAt(last[:], info.Size()-1)
	return err != nil || last[0] != '\n'
}
