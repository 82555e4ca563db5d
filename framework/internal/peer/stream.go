package peer

import (
	"io"

	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// ChunkWriter sends the bytes written to it as chunks.
type ChunkWriter func(*peerpb.Chunk) error

func (w ChunkWriter) Write(b []byte) (int, error) {
	for sent := 0; sent < len(b); {
		n := min(len(b)-sent, ChunkBytes)
		if err := w(&peerpb.Chunk{Data: b[sent : sent+n]}); err != nil {
			return sent, err
		}
		sent += n
	}
	return len(b), nil
}

// OnlyWriter hides all methods of a writer except Write. If the writer has a method ReadFrom,
// io.CopyBuffer would call it, and ignore the buffer that io.CopyBuffer was given.
type OnlyWriter struct{ io.Writer }

// ChunkReader reads the data of the chunks that Next returns. It ends with the error of Next.
type ChunkReader struct {
	Next func() (*peerpb.Chunk, error)
	Rest []byte
	err  error
}

func (r *ChunkReader) Read(b []byte) (int, error) {
	for len(r.Rest) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		c, err := r.Next()
		if err != nil {
			r.err = err
			continue
		}
		r.Rest = c.Data
	}
	n := copy(b, r.Rest)
	r.Rest = r.Rest[n:]
	return n, nil
}
