package statefile

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

var crcTable = crc32.MakeTable(crc32.Castagnoli)

type chunkWriter struct {
	w   io.Writer
	buf []byte
	sum uint32
}

func (c *chunkWriter) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 {
		k := min(len(b), ChunkBytes-len(c.buf))
		c.buf = append(c.buf, b[:k]...)
		b = b[k:]
		if len(c.buf) == ChunkBytes {
			if err := c.flush(); err != nil {
				return n - len(b), err
			}
		}
	}
	return n, nil
}

func (c *chunkWriter) flush() error {
	if len(c.buf) == 0 {
		return nil
	}
	var head [8]byte
	crc := crc32.Checksum(c.buf, crcTable)
	binary.LittleEndian.PutUint32(head[:], uint32(len(c.buf)))
	binary.LittleEndian.PutUint32(head[4:], crc)
	c.sum = crc32.Update(c.sum, crcTable, head[4:])
	if _, err := c.w.Write(head[:]); err != nil {
		return err
	}
	_, err := c.w.Write(c.buf)
	c.buf = c.buf[:0]
	return err
}

func (c *chunkWriter) finish() error {
	if err := c.flush(); err != nil {
		return err
	}
	var end [8]byte
	binary.LittleEndian.PutUint32(end[4:], c.sum)
	_, err := c.w.Write(end[:])
	return err
}

type chunkReader struct {
	r     io.Reader
	buf   []byte
	rest  []byte
	sum   uint32
	ended bool
}

// Read returns only bytes whose checksum was verified.
func (c *chunkReader) Read(b []byte) (int, error) {
	for len(c.rest) == 0 {
		if c.ended {
			return 0, io.EOF
		}
		if err := c.next(); err != nil {
			return 0, err
		}
	}
	n := copy(b, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

func (c *chunkReader) next() error {
	var head [8]byte
	if _, err := io.ReadFull(c.r, head[:]); err != nil {
		return readFault(err)
	}
	n, crc := binary.LittleEndian.Uint32(head[:]), binary.LittleEndian.Uint32(head[4:])
	if n == 0 {
		if crc != c.sum {
			return codec.Damaged("a chunk of the snapshot is missing")
		}
		c.ended = true
		return nil
	}
	if n > ChunkBytes {
		return codec.Damaged("a chunk's length in the snapshot")
	}
	if c.buf == nil {
		c.buf = make([]byte, ChunkBytes)
	}
	if _, err := io.ReadFull(c.r, c.buf[:n]); err != nil {
		return readFault(err)
	}
	if crc32.Checksum(c.buf[:n], crcTable) != crc {
		return codec.Damaged("a chunk of the snapshot has another checksum")
	}
	c.sum = crc32.Update(c.sum, crcTable, head[4:])
	c.rest = c.buf[:n]
	return nil
}

// readFault distinguishes an early end, which is damage, from an error of the source.
func readFault(err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return codec.Damaged("snapshot cut short")
	}
	return fmt.Errorf("read snapshot: %w", err)
}
