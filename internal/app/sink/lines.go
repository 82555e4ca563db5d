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

// WriteLines writes a line for each event. It syncs a regular file before it acknowledges them.
func WriteLines(w io.Writer, b *consuming.Batch) error {
	f, info := regularFile(w)
	var lines []byte
	if beginsTurn := b.Previous == ""; beginsTurn && f != nil && mayEndMidLine(f, info) {
		lines = append(lines, '\n')
	}
	for _, e := range b.Events {
		lines = append(append(lines, encode(e)...), '\n')
	}
	_, err := w.Write(lines)
	if err == nil && f != nil {
		err = f.Sync()
	}
	if err != nil {
		return fmt.Errorf("write the events, which will be delivered again: %w", err)
	}
	return ack(b, b.Last)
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
