package replica

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/klauspost/compress/zstd"
)

// A payload is the framework's snapshot of a group. It has the same bytes on every engine;
// an engine stores and sends it without reading it.
//
//	8 bytes   magic "DIARCHYP"
//	2 bytes   format version, little-endian: 1, 2 with the group's feature level, 3 with its incarnation too,
//	          4 with its quota too, 5 with its calls and the position of its newest event too
//	chunks    4 bytes length, 4 bytes CRC-32C of the bytes, then the bytes
//	end       4 bytes zero, 4 bytes CRC-32C over all chunk checksums
//
// The bytes of all chunks, joined, are one zstd stream. Decompressed, it contains:
//
//	4 bytes   length of the description, little-endian
//	          the description (payloadInfo)
//	          the machine's own bytes, to the end
const (
	payloadMagic     = "DIARCHYP"
	payloadFirst     = 1
	payloadLevelled  = 2
	payloadRecovered = 3
	payloadQuota     = 4
	payloadCallers   = 5
	chunkBytes       = 256 << 10
	infoBytesMax     = 1 << 30
)

var crcTable = crc32.MakeTable(crc32.Castagnoli)

// payloadInfo is a group's replicated state, except for the machine's state.
type payloadInfo struct {
	level                          int         // written only from level 2 on
	incarnation                    uint32      // see replicatedState; below level.Callers written only if it is not 0
	quota                          codec.Quota // counts only if it has changed since the group was created; below level.Callers written only then
	number                         uint64
	time                           int64
	history                        engine.UUID
	machineName, machineVersion    string
	active                         activeMachine
	digest                         []byte // the encoded digests (digest.go)
	sessions                       []byte
	skipped, skippedAt, switchedAt []uint64 // see replicatedState
	// These are written from level.Callers on.
	newestEvent service.EventPosition // without its history
	calls       []byte
}

func (p *payloadInfo) append(b []byte) []byte {
	b = binary.AppendUvarint(b, p.number)
	b = binary.AppendUvarint(b, uint64(p.time))
	b = append(b, p.history[:]...)
	b = codec.AppendBytes(b, []byte(p.machineName))
	b = codec.AppendBytes(b, []byte(p.machineVersion))
	b = codec.AppendBytes(b, []byte(p.active.name))
	b = binary.AppendUvarint(b, uint64(p.active.since))
	b = codec.AppendBytes(b, p.digest)
	b = codec.AppendBytes(b, p.sessions)
	b = codec.AppendNumbers(b, p.skipped)
	b = codec.AppendNumbers(codec.AppendNumbers(b, p.skippedAt), p.switchedAt)
	if p.version() >= payloadLevelled {
		b = binary.AppendUvarint(b, uint64(p.level))
	}
	if p.version() >= payloadRecovered {
		b = binary.AppendUvarint(b, uint64(p.incarnation))
	}
	if p.version() >= payloadQuota {
		b = p.quota.Append(b)
	}
	if e := &p.newestEvent; p.version() >= payloadCallers {
		b = binary.AppendUvarint(binary.AppendUvarint(b, e.Number), uint64(e.Tick))
		b = codec.AppendBytes(binary.AppendUvarint(b, uint64(e.Count)), p.calls)
	}
	return b
}

// version is the oldest format that can hold the description at its level.
func (p *payloadInfo) version() uint16 {
	switch {
	case p.level < level.InSnapshots:
		return payloadFirst
	case p.level >= level.Callers:
		return payloadCallers
	case p.quota.At != 0:
		return payloadQuota
	case p.incarnation == 0:
		return payloadLevelled
	}
	return payloadRecovered
}

func (p *payloadInfo) read(b []byte, version uint16) error {
	d := codec.Decoder{Rest: b}
	p.number, p.time = d.Uvarint(), int64(d.Uvarint())
	copy(p.history[:], d.Take(16))
	p.machineName, p.machineVersion = string(d.Bytes()), string(d.Bytes())
	p.active.name, p.active.since = string(d.Bytes()), engine.Position(d.Uvarint())
	p.digest, p.sessions = bytes.Clone(d.Bytes()), bytes.Clone(d.Bytes())
	p.skipped, p.skippedAt, p.switchedAt = d.Numbers(), d.Numbers(), d.Numbers()
	p.level = 1
	if version >= payloadLevelled {
		p.level = int(min(d.Uvarint(), math.MaxInt32))
	}
	if version >= payloadRecovered {
		p.incarnation = uint32(d.Uvarint())
	}
	if version >= payloadQuota {
		p.quota = d.Quota()
	}
	if version >= payloadCallers {
		p.newestEvent = service.EventPosition{Number: d.Uvarint(), Tick: engine.Position(d.Uvarint()), Count: uint32(d.Uvarint())}
		p.calls = bytes.Clone(d.Bytes())
	}
	if !d.Ended() {
		return codec.Damaged("the snapshot's description")
	}
	return level.Check("the snapshot", p.level)
}

// payloadWriter writes a captured state. Engines get it as an io.WriterTo.
type payloadWriter struct {
	ctx         context.Context
	info        payloadInfo
	machine     fsm.Snapshot
	host        []byte // the encoded codec.HostRecord, for a durable machine that takes over this state; WriteTo does not write it
	bytesPerSec int64
	progress    func(written int64)
}

// encoders are kept, because a new one clears 8 MiB, which takes longer than a small snapshot. Each
// has only one goroutine, because equal states must give equal bytes.
var encoders = sync.Pool{New: func() any {
	enc, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest)) // only a wrong option is an error
	return enc
}}

// WriteTo writes the payload. It stops with an error when ctx ends.
func (p *payloadWriter) WriteTo(w io.Writer) (int64, error) {
	out := &progressWriter{ctx: p.ctx, w: w, progress: p.progress}
	head := binary.LittleEndian.AppendUint16([]byte(payloadMagic), p.info.version())
	if _, err := out.Write(head); err != nil {
		return out.written, err
	}
	chunks := &chunkWriter{w: out, buf: make([]byte, 0, chunkBytes)}
	enc := encoders.Get().(*zstd.Encoder)
	enc.Reset(chunks)
	defer func() { enc.Reset(nil); encoders.Put(enc) }()
	info := p.info.append(nil)
	var err error
	if _, err = enc.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(info)))); err == nil {
		_, err = enc.Write(info)
	}
	if err == nil {
		_, err = p.machine.WriteTo(&pacedWriter{ctx: p.ctx, w: enc, perSec: p.bytesPerSec, start: time.Now()})
	}
	if err != nil {
		return out.written, fmt.Errorf("write snapshot: %w", err)
	}
	if err = enc.Close(); err == nil {
		err = chunks.finish()
	}
	return out.written, err
}

// progressWriter reports how much was written, and fails when its context ends.
type progressWriter struct {
	ctx      context.Context
	w        io.Writer
	written  int64
	progress func(int64)
}

func (p *progressWriter) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := p.w.Write(b)
	p.written += int64(n)
	if p.progress != nil {
		p.progress(p.written)
	}
	return n, err
}

// pacedWriter writes at most perSec bytes a second (0: no limit), in small pieces.
// Compressing and storing a state would otherwise take processor and disk from the
// group's commands.
type pacedWriter struct {
	ctx     context.Context
	w       io.Writer
	perSec  int64
	written int64
	start   time.Time
}

// pacedPieceMax is the largest piece that pacedWriter writes at once.
const pacedPieceMax = 256 << 10

func (p *pacedWriter) Write(b []byte) (written int, err error) {
	for len(b) > 0 && err == nil {
		var n int
		n, err = p.w.Write(b[:min(len(b), pacedPieceMax)])
		written += n
		p.written += int64(n)
		b = b[n:]
		if err == nil {
			err = p.wait()
		}
	}
	return written, err
}

func (p *pacedWriter) wait() error {
	if p.perSec <= 0 {
		return nil
	}
	due := time.Duration(float64(p.written) / float64(p.perSec) * float64(time.Second))
	if left := due - time.Since(p.start); left > time.Millisecond {
		select {
		case <-time.After(left):
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
	}
	return nil
}

type chunkWriter struct {
	w   io.Writer
	buf []byte
	sum uint32
}

func (c *chunkWriter) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 {
		k := min(len(b), chunkBytes-len(c.buf))
		c.buf = append(c.buf, b[:k]...)
		b = b[k:]
		if len(c.buf) == chunkBytes {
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

// payloadReader reads a payload. Opening a payload reads the description, and Read returns
// the machine's bytes. Damage is reported where it is found, and a missing end counts as
// damage.
type payloadReader struct {
	info      payloadInfo
	chunks    *chunkReader
	dec       *zstd.Decoder
	bytesRead atomic.Int64 // bytes that Read has returned
}

func openPayload(r io.Reader) (*payloadReader, error) {
	br := bufio.NewReaderSize(r, 64<<10)
	var head [len(payloadMagic) + 2]byte
	if _, err := io.ReadFull(br, head[:]); err != nil {
		return nil, codec.Damaged("snapshot cut short in its head (%v)", err)
	}
	if string(head[:len(payloadMagic)]) != payloadMagic {
		return nil, codec.Damaged("this is not a snapshot of a group")
	}
	version := binary.LittleEndian.Uint16(head[len(payloadMagic):])
	if version < payloadFirst || version > payloadCallers {
		return nil, fmt.Errorf("snapshot of format %d; this version reads format %d: use a newer release", version, payloadCallers)
	}
	p := &payloadReader{chunks: &chunkReader{r: br}}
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

func (p *payloadReader) readInfo(version uint16) error {
	var size [4]byte
	if _, err := io.ReadFull(p, size[:]); err != nil {
		return damaged(err)
	}
	n := binary.LittleEndian.Uint32(size[:])
	if n > infoBytesMax {
		return codec.Damaged("the snapshot's description")
	}
	// The buffer grows with the bytes that arrive, so a damaged length costs no memory.
	var b bytes.Buffer
	if _, err := io.CopyN(&b, p, int64(n)); err != nil {
		return damaged(err)
	}
	return p.info.read(b.Bytes(), version)
}

// Read returns the machine's bytes.
func (p *payloadReader) Read(b []byte) (int, error) {
	n, err := p.dec.Read(b)
	p.bytesRead.Add(int64(n))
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
func (p *payloadReader) Close() { p.dec.Close() }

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
	if len(b) == 0 {
		return 0, nil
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
	if n > chunkBytes {
		return codec.Damaged("a chunk's length in the snapshot")
	}
	if c.buf == nil {
		c.buf = make([]byte, chunkBytes)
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
