package statefile

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/klauspost/compress/zstd"
)

// A payload is the framework's snapshot of a group. It has the same bytes on every engine;
// an engine stores and sends it without reading it.
//
//	8 bytes   magic "DIARCHYP"
//	2 bytes   format version, little-endian: 1, 2 with the group's feature level, 3 with its incarnation too,
//	          4 with its quota too, 5 with its calls and the position of its newest event too,
//	          6 with its limits, idempotency keys and consumers too, 7 with its former writers and its seed too
//	chunks    4 bytes length, 4 bytes CRC-32C of the bytes, then the bytes
//	end       4 bytes zero, 4 bytes CRC-32C over all chunk checksums
//
// The bytes of all chunks, joined, are one zstd stream. Decompressed, it contains:
//
//	4 bytes   length of the description, little-endian
//	          the description (Info)
//	          from format 6 on, each piece of Info.Keys and Info.Consumers after 4 bytes with its length
//	          the machine's own bytes, to the end
const (
	payloadMagic    = "DIARCHYP"
	FormatFirst     = 1
	FormatLevelled  = 2
	FormatRecovered = 3
	FormatQuota     = 4
	FormatCallers   = 5
	FormatKeys      = 6
	FormatWriters   = 7
	ChunkBytes      = 256 << 10
	InfoBytesMax    = 1 << 30
	// keyBytesMax is well above what the highest limits.keys needs.
	keyBytesMax = 2 << 30
	// piecesMax allows for a backlog of over 100 GiB. Timers pass its limit, and every snapshot must load.
	piecesMax = 1 << 22
)

// PayloadWriter writes a captured state. Engines get it as an io.WriterTo.
type PayloadWriter struct {
	Ctx         context.Context
	Info        Info
	Machine     fsm.Snapshot
	Host        []byte // the encoded codec.HostRecord, for a durable machine that takes over this state; WriteTo does not write it
	Pages       bool   // Machine writes a SQLite file, which is only for a machine that takes over (see fsm.WantsPages)
	BytesPerSec int64
	IsIdle      func() bool // while it returns true, BytesPerSec does not apply; may be nil
	Progress    func(written int64)
}

// encoders are kept, because a new one clears 8 MiB, which takes longer than a small snapshot. Each
// has only one goroutine, because equal states must give equal bytes.
var encoders = sync.Pool{New: func() any {
	enc, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest)) // only a wrong option is an error
	return enc
}}

// WriteTo writes the payload. It stops with an error when ctx ends.
func (p *PayloadWriter) WriteTo(w io.Writer) (int64, error) {
	out := &progressWriter{ctx: p.Ctx, w: w, progress: p.Progress}
	head := binary.LittleEndian.AppendUint16([]byte(payloadMagic), p.Info.version())
	if _, err := out.Write(head); err != nil {
		return out.written, err
	}
	chunks := &chunkWriter{w: out, buf: make([]byte, 0, ChunkBytes)}
	enc := encoders.Get().(*zstd.Encoder)
	enc.Reset(chunks)
	defer func() { enc.Reset(nil); encoders.Put(enc) }()
	err := writePiece(enc, p.Info.append(nil))
	pieces := slices.Concat(p.Info.Keys, p.Info.Consumers)
	for i := 0; i < len(pieces) && err == nil; i++ {
		err = writePiece(enc, pieces[i])
	}
	if err == nil {
		_, err = p.Machine.WriteTo(&pacedWriter{ctx: p.Ctx, w: enc, perSec: p.BytesPerSec, isIdle: p.IsIdle, start: time.Now()})
	}
	if err != nil {
		return out.written, fmt.Errorf("write snapshot: %w", err)
	}
	if err = enc.Close(); err == nil {
		err = chunks.finish()
	}
	return out.written, err
}

func writePiece(w io.Writer, piece []byte) error {
	_, err := w.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(piece))))
	if err == nil {
		_, err = w.Write(piece)
	}
	return err
}

// PayloadReader reads a payload. Opening a payload reads the description, and Read returns
// the machine's bytes. Damage is reported where it is found, and a missing end counts as
// damage.
type PayloadReader struct {
	Info      Info
	chunks    *chunkReader
	dec       *zstd.Decoder
	BytesRead atomic.Int64 // bytes that Read has returned
}

// OpenPayload reads the description. The caller must close the result.
func OpenPayload(r io.Reader) (*PayloadReader, error) {
	br := bufio.NewReaderSize(r, 64<<10)
	var head [len(payloadMagic) + 2]byte
	if _, err := io.ReadFull(br, head[:]); err != nil {
		return nil, codec.Damaged("snapshot cut short in its head (%v)", err)
	}
	if string(head[:len(payloadMagic)]) != payloadMagic {
		return nil, codec.Damaged("this is not a snapshot of a group")
	}
	version := binary.LittleEndian.Uint16(head[len(payloadMagic):])
	if version < FormatFirst || version > FormatWriters {
		return nil, fmt.Errorf("snapshot of format %d; this version reads format %d: use a newer release", version, FormatWriters)
	}
	p := &PayloadReader{chunks: &chunkReader{r: br}}
	var err error
	if p.dec, err = newDecoder(p.chunks); err != nil {
		return nil, err
	}
	if err := p.readInfo(version); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

func newDecoder(r io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(64<<20), zstd.WithDecoderLowmem(true))
}

func (p *PayloadReader) readInfo(version uint16) error {
	description, err := p.readPiece()
	if err == nil {
		err = p.Info.read(description, version)
	}
	for i := 0; i < len(p.Info.Keys) && err == nil; i++ {
		p.Info.Keys[i], err = p.readPiece()
		if p.BytesRead.Load() > InfoBytesMax+keyBytesMax {
			return codec.Damaged("the snapshot's idempotency keys")
		}
	}
	for i := 0; i < len(p.Info.Consumers) && err == nil; i++ {
		p.Info.Consumers[i], err = p.readPiece()
	}
	return err
}

func (p *PayloadReader) readPiece() ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(p, size[:]); err != nil {
		return nil, damaged(err)
	}
	n := binary.LittleEndian.Uint32(size[:])
	if n > InfoBytesMax {
		return nil, codec.Damaged("the snapshot's description")
	}
	// The buffer grows with the bytes that arrive, so a damaged length costs little memory.
	b := bytes.NewBuffer(make([]byte, 0, min(n, ChunkBytes)+bytes.MinRead))
	if _, err := io.CopyN(b, p, int64(n)); err != nil {
		return nil, damaged(err)
	}
	return b.Bytes(), nil
}

// Read returns the machine's bytes.
func (p *PayloadReader) Read(b []byte) (int, error) {
	n, err := p.dec.Read(b)
	p.BytesRead.Add(int64(n))
	if err == nil || err == io.EOF && p.chunks.ended {
		return n, err
	}
	if err == io.EOF { // the zstd stream has ended, but the end of the chunks must be checked too
		if _, e := p.chunks.Read(nil); e != nil && e != io.EOF {
			return n, e
		}
		if !p.chunks.ended {
			return n, codec.Damaged("bytes after the end of the snapshot")
		}
		return n, io.EOF
	}
	return n, damaged(err)
}

// Close frees the reader; it does not close the source.
func (p *PayloadReader) Close() { p.dec.Close() }

func damaged(err error) error {
	var d *codec.DamagedError
	if errors.As(err, &d) {
		return d
	}
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return codec.Damaged("snapshot cut short")
	}
	return codec.Damaged("snapshot (%v)", err)
}

// CheckPayload reads a payload to its end, and copies the machine's own bytes to a writer.
func CheckPayload(r io.Reader, state io.Writer) error {
	_, err := checkPayload(r, state)
	return err
}

func checkPayload(r io.Reader, state io.Writer) (Info, error) {
	p, err := OpenPayload(r)
	if err != nil {
		return Info{}, err
	}
	defer p.Close()
	if _, err := io.Copy(state, p); err != nil {
		return Info{}, err
	}
	if n, err := io.Copy(io.Discard, p.chunks.r); err != nil {
		return Info{}, readFault(err)
	} else if n > 0 {
		return Info{}, codec.Damaged("bytes after the end of the snapshot")
	}
	return p.Info, nil
}

// MeasurePayload is CheckPayload that returns the number of the machine's own bytes.
func MeasurePayload(ctx context.Context, r io.Reader) (int64, error) {
	state := &progressWriter{ctx: ctx, w: io.Discard}
	err := CheckPayload(r, state)
	return state.written, err
}
