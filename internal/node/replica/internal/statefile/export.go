package statefile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/klauspost/compress/zstd"
)

// The file of an export:
//
//	8 bytes   magic "DIARCHYX"
//	2 bytes   format version, little-endian
//	chunks    as in a payload (payload.go); joined, they are one zstd stream
//
// Decompressed, the stream contains:
//
//	uvarint length, ExportHead as JSON
//	chunks    the snapshot's payload; nothing for the state of a new group
//	for each entry:
//	  1 byte kind, uvarint distance from the position before, uvarint length, the data
//	  chunks  only after a restore: its payload, or nothing if the replica lacked that
//	1 byte    zero
const (
	exportMagic  = "DIARCHYX"
	exportFormat = 1
)

// ExportHead has what an applier needs besides the log.
type ExportHead struct {
	Group       string      `json:"group"`
	GroupID     engine.UUID `json:"group_id"`
	Incarnation uint32      `json:"incarnation"`
	service.SnapshotReport
	// First is the position of the snapshot, and Last the highest that an entry can have.
	First engine.Position `json:"first"`
	Last  engine.Position `json:"last"`
	// Active is the snapshot's ActiveMachine.Name. The other fields are those of replica.GroupConfig.
	Active       string         `json:"active"`
	FirstMachine string         `json:"first_machine"`
	FirstQuota   int64          `json:"first_quota"`
	CreatedLevel int            `json:"created_level"`
	Limits       service.Limits `json:"limits"`
	Recreated    bool           `json:"recreated,omitempty"`
	// Runs is set in the parts of a continuous backup: it is what their writer ran. Old parts lack it.
	Runs *service.MachineBuild `json:"runs,omitempty"`
}

// EndAt makes the export end at a point of which nothing else is known.
func (h *ExportHead) EndAt(p service.LogPoint) {
	reach := service.ExportReport{AfterNumber: h.Export.AfterNumber, AfterTime: h.Export.AfterTime, Time: p.Time}
	h.Last, h.SnapshotReport = p.Position, service.SnapshotReport{Number: p.Number, Position: p.Position, MachineName: h.MachineName, Export: &reach}
}

// An ExportWriter writes an export: Begin, then Entry for each entry, then End.
type ExportWriter struct {
	file   io.Writer
	chunks chunkWriter
	enc    *zstd.Encoder
	at     engine.Position
	buf    []byte
}

// NewExportWriter returns a writer, which must be closed.
func NewExportWriter(w io.Writer) *ExportWriter {
	x := &ExportWriter{file: w, chunks: chunkWriter{w: w}, enc: encoders.Get().(*zstd.Encoder)}
	x.enc.Reset(&x.chunks)
	return x
}

// Close frees the writer. The file is whole only after End.
func (x *ExportWriter) Close() {
	x.enc.Reset(nil)
	encoders.Put(x.enc)
}

// Begin writes the head and the first state, which is nil for a new group.
func (x *ExportWriter) Begin(head *ExportHead, snapshot io.Reader) error {
	text, err := json.Marshal(head)
	if err != nil {
		return err
	}
	if _, err := x.file.Write(binary.LittleEndian.AppendUint16([]byte(exportMagic), exportFormat)); err != nil {
		return err
	}
	if _, err := x.enc.Write(codec.AppendBytes(nil, text)); err != nil {
		return err
	}
	x.at = head.First
	return x.payload(snapshot)
}

// payload writes a payload, which may be nil.
func (x *ExportWriter) payload(r io.Reader) error {
	chunks := &chunkWriter{w: x.enc}
	if r != nil {
		if _, err := io.Copy(chunks, r); err != nil {
			return err
		}
	}
	return chunks.finish()
}

// Entry writes an entry. With a restore it gets the restored payload, or nil.
func (x *ExportWriter) Entry(e *engine.Entry, restored io.Reader) error {
	x.buf = codec.AppendBytes(binary.AppendUvarint(append(x.buf[:0], byte(e.Kind)), uint64(e.Position-x.at)), e.Data)
	x.at = e.Position
	if _, err := x.enc.Write(x.buf); err != nil {
		return err
	}
	if _, restores := codec.RestoredBy(e); restores {
		return x.payload(restored)
	}
	return nil
}

// End completes the file.
func (x *ExportWriter) End() error {
	if _, err := x.enc.Write([]byte{0}); err != nil {
		return err
	}
	if err := x.enc.Close(); err != nil {
		return err
	}
	return x.chunks.finish()
}

// ExportReader reads an export from its start. It returns only bytes whose checksum it has verified.
type ExportReader struct {
	Head    ExportHead
	file    *watchedFile
	chunks  chunkReader
	dec     *zstd.Decoder
	stream  *bufio.Reader
	at      engine.Position
	payload chunkReader
}

// watchedFile knows what to blame when an export cannot be read.
type watchedFile struct {
	r     io.Reader
	bytes int64
	err   error
}

func (f *watchedFile) Read(b []byte) (n int, err error) {
	n, f.err = f.r.Read(b)
	f.bytes += int64(n)
	return n, f.err
}

func (f *watchedFile) fault() error {
	switch f.err {
	case nil:
		return codec.Damaged("the export has wrong bytes within its first %d: copy it again, or make another", f.bytes)
	case io.EOF:
		return codec.Damaged("the export is cut short after %d bytes: copy it again, or make another", f.bytes)
	}
	return fmt.Errorf("read the export: %w", f.err)
}

// OpenExport reads the head. The caller must close the result.
func OpenExport(file io.Reader) (_ *ExportReader, err error) {
	buffered := bufio.NewReader(file)
	x := &ExportReader{file: &watchedFile{r: buffered}}
	if start, err := buffered.Peek(buffered.Size()); !bytes.HasPrefix(start, []byte(exportMagic)) && !bytes.HasPrefix([]byte(exportMagic), start) {
		if what, _ := Describe(start); what != "" {
			return nil, fmt.Errorf("it is no export, but %s", what)
		}
		return nil, errors.New("it is no export, or its first bytes are damaged: 'diarchy group export' makes one")
	} else if err != nil && err != io.EOF {
		return nil, fmt.Errorf("read the export: %w", err)
	}
	var start [len(exportMagic) + 2]byte
	if _, err := io.ReadFull(x.file, start[:]); err != nil {
		return nil, x.file.fault()
	}
	if format := binary.LittleEndian.Uint16(start[len(exportMagic):]); format != exportFormat {
		return nil, fmt.Errorf("the export is damaged, or of format %d while this version reads format %d: use the release of its cluster", format, exportFormat)
	}
	x.chunks.r = x.file
	if x.dec, err = newDecoder(&x.chunks); err != nil {
		return nil, err
	}
	x.stream = bufio.NewReader(x.dec)
	text, err := x.bytes(metaBytesMax)
	if err != nil || json.Unmarshal(text, &x.Head) != nil || !x.Head.isValid() {
		x.Close()
		return nil, x.file.fault()
	}
	x.at, x.payload = x.Head.First, chunkReader{r: x.stream}
	return x, nil
}

func (h *ExportHead) isValid() bool {
	l := &h.Limits
	return h.Export != nil && h.First <= h.Last && min(l.CommandBytes, l.ResultBytes, l.Sessions, l.SessionWindow, l.SessionResultBytes) > 0
}

// Payload returns that of the snapshot or restore that was read last. It is valid until the next call of Next.
func (x *ExportReader) Payload() io.Reader { return &x.payload }

// Close frees the reader; it does not close the file.
func (x *ExportReader) Close() { x.dec.Close() }

// bytes reads a length and so many bytes. Memory grows with the bytes that arrive, so a wrong length costs none.
func (x *ExportReader) bytes(most int) (b []byte, err error) {
	n, err := binary.ReadUvarint(x.stream)
	if err != nil || n > uint64(max(most, 0)) {
		return nil, x.file.fault()
	}
	for uint64(len(b)) < n && err == nil {
		have := len(b)
		b = append(b, make([]byte, min(int(n)-have, max(have, 64<<10)))...)
		_, err = io.ReadFull(x.stream, b[have:])
	}
	return b, err
}

// Next returns the next entry, or io.EOF if the file has ended as it should.
func (x *ExportReader) Next() (e engine.Entry, err error) {
	if !x.payload.ended {
		if _, err := io.Copy(io.Discard, &x.payload); err != nil {
			return e, x.file.fault()
		}
	}
	kind, err := x.stream.ReadByte()
	if err != nil {
		return e, x.file.fault()
	} else if kind == 0 {
		return e, x.checkEnd()
	}
	distance, err := binary.ReadUvarint(x.stream)
	if e.Kind = engine.Kind(kind); err != nil || distance == 0 || distance > uint64(x.Head.Last-x.at) || e.Kind > engine.KindControl {
		return e, x.file.fault()
	}
	x.at += engine.Position(distance)
	e.Position = x.at
	if e.Data, err = x.bytes(x.Head.Limits.EntryBytesMax()); err != nil {
		return e, x.file.fault()
	}
	if _, restores := codec.RestoredBy(&e); restores {
		x.payload = chunkReader{r: x.stream, buf: x.payload.buf}
	}
	return e, nil
}

func (x *ExportReader) checkEnd() error {
	if _, err := x.stream.ReadByte(); err != io.EOF || !x.chunks.ended {
		return x.file.fault()
	}
	if n, err := x.file.Read(make([]byte, 1)); n > 0 || err != io.EOF {
		return x.file.fault()
	}
	return io.EOF
}
