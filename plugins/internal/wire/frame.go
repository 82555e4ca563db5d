package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// A tag combines a field's number in fsm.proto with the field's wire type. It fits into one byte,
// because all these numbers are below 16. A field with an unexpected wire type counts as unknown.
const (
	requestBatch    = 1<<3 | tagVarint
	requestEntries  = 2<<3 | tagBytes
	requestLast     = 3<<3 | tagVarint
	requestTime     = 4<<3 | tagFixed64
	requestHost     = 5<<3 | tagBytes
	requestNotices  = 6<<3 | tagBytes
	requestLateWait = 7<<3 | tagVarint
	requestLateFire = 8<<3 | tagVarint
	requestSeed     = 9<<3 | tagBytes

	entryIndex      = 1<<3 | tagVarint
	entryTime       = 2<<3 | tagFixed64
	entryData       = 3<<3 | tagBytes
	entryQuota      = 4<<3 | tagVarint
	entryCaller     = 5<<3 | tagVarint
	entryCallerName = 6<<3 | tagBytes

	replyBatch         = 1<<3 | tagVarint
	replyResults       = 2<<3 | tagBytes
	replyLast          = 3<<3 | tagVarint
	replyFailure       = 4<<3 | tagBytes
	replyState         = 5<<3 | tagVarint
	replyOutputs       = 6<<3 | tagBytes
	replyTimersFired   = 7<<3 | tagVarint
	replyTimersFailing = 8<<3 | tagVarint
	replyTimerFailure  = 9<<3 | tagBytes
	replyNoticeFailure = 10<<3 | tagBytes

	resultValue = 1<<3 | tagBytes
	resultErr   = 2<<3 | tagBytes
	resultDue   = 3<<3 | tagFixed64

	tagVarint, tagFixed64, tagBytes = byte(protowire.VarintType), byte(protowire.Fixed64Type), byte(protowire.BytesType)
)

// batchOut encodes an ApplyRequest.
type batchOut struct {
	batch   uint64
	entries []fsm.Entry
	last    bool
	time    int64
	host    []byte
	notices []fsm.Notice
	late    fsm.Late
	seed    fsm.Seed
	bytes   int // size of the entries, encoded as fields
}

func (f *batchOut) size() int {
	n := f.bytes + sizeVarintField(f.batch)
	if f.last {
		n += 2 + sizeFixedField(f.time) + sizeBytesField(len(f.host))
		n += sizeVarintField(oneIf(f.late.Wait)) + sizeVarintField(uint64(f.late.Fire)) + sizeBytesField(len(f.seedBytes()))
		for _, notice := range f.notices {
			n += sizeItem(sizeNotice(notice))
		}
	}
	return n
}

func (f *batchOut) appendTo(b []byte) []byte {
	b = appendVarintField(b, requestBatch, f.batch)
	for i := range f.entries {
		e := &f.entries[i]
		b = append(b, requestEntries)
		b = binary.AppendUvarint(b, uint64(sizeEntry(e)))
		b = appendVarintField(b, entryIndex, e.Index)
		b = appendFixedField(b, entryTime, e.Time)
		b = appendBytesField(b, entryData, e.Data)
		b = appendVarintField(b, entryQuota, uint64(e.Quota))
		b = appendVarintField(b, entryCaller, e.Caller.ID)
		b = appendBytesField(b, entryCallerName, e.Caller.Name)
	}
	if f.last {
		b = append(b, requestLast, 1)
		b = appendFixedField(b, requestTime, f.time)
		b = appendBytesField(b, requestHost, f.host)
		for _, notice := range f.notices {
			b = appendNotice(b, notice)
		}
		b = appendVarintField(b, requestLateWait, oneIf(f.late.Wait))
		b = appendVarintField(b, requestLateFire, uint64(f.late.Fire))
		b = appendBytesField(b, requestSeed, f.seedBytes())
	}
	return b
}

func (f *batchOut) seedBytes() []byte {
	if f.seed.IsZero() {
		return nil
	}
	return f.seed[:]
}

func oneIf(is bool) uint64 {
	if is {
		return 1
	}
	return 0
}

func sizeEntry(e *fsm.Entry) int {
	return sizeVarintField(e.Index) + sizeFixedField(e.Time) + sizeBytesField(len(e.Data)) + sizeVarintField(uint64(e.Quota)) +
		sizeVarintField(e.Caller.ID) + sizeBytesField(len(e.Caller.Name))
}

// resultsOut encodes an ApplyReply.
type resultsOut struct {
	batch   uint64
	results []fsm.Result
	last    bool
	failure []byte // an encoded Failure
	state   int64  // size of the machine's state
	outputs []output
	fired   int // timers, since the last message that has told of some
	failing handlerFailures
	bytes   int // size of the results and outputs, encoded as fields
}

func (f *resultsOut) size() int {
	n := f.bytes + sizeVarintField(f.batch) + sizeBytesField(len(f.failure)) + sizeVarintField(uint64(f.state)) +
		sizeVarintField(uint64(f.fired)) + sizeVarintField(uint64(f.failing.timers.Count)) + sizeBytesField(len(f.failing.timers.Newest)) +
		sizeBytesField(len(f.failing.notice))
	if f.last {
		n += 2
	}
	return n
}

func (f *resultsOut) appendTo(b []byte) []byte {
	b = appendVarintField(b, replyBatch, f.batch)
	for i := range f.results {
		r := &f.results[i]
		b = append(b, replyResults)
		b = binary.AppendUvarint(b, uint64(sizeResult(r)))
		b = appendBytesField(b, resultValue, r.Value)
		b = appendBytesField(b, resultErr, r.Err)
		b = appendFixedField(b, resultDue, r.Due)
	}
	if f.last {
		b = append(b, replyLast, 1)
	}
	b = appendBytesField(b, replyFailure, f.failure)
	b = appendVarintField(b, replyState, uint64(f.state))
	for i := range f.outputs {
		b = f.outputs[i].appendTo(b)
	}
	b = appendVarintField(b, replyTimersFired, uint64(f.fired))
	b = appendVarintField(b, replyTimersFailing, uint64(f.failing.timers.Count))
	b = appendBytesField(b, replyTimerFailure, f.failing.timers.Newest)
	return appendBytesField(b, replyNoticeFailure, f.failing.notice)
}

func sizeResult(r *fsm.Result) int {
	return sizeBytesField(len(r.Value)) + sizeBytesField(len(r.Err)) + sizeFixedField(r.Due)
}

// sizeItem returns the size of a message of n bytes as an element of a repeated field.
func sizeItem(n int) int { return 1 + protowire.SizeBytes(n) }

// Like generated code, the functions below omit fields that are zero.

func sizeVarintField(v uint64) int {
	if v == 0 {
		return 0
	}
	return 1 + protowire.SizeVarint(v)
}

func sizeFixedField(v int64) int {
	if v == 0 {
		return 0
	}
	return 9
}

func sizeBytesField(n int) int {
	if n == 0 {
		return 0
	}
	return 1 + protowire.SizeBytes(n)
}

func appendVarintField(b []byte, tag byte, v uint64) []byte {
	if v == 0 {
		return b
	}
	return binary.AppendUvarint(append(b, tag), v)
}

func appendFixedField(b []byte, tag byte, v int64) []byte {
	if v == 0 {
		return b
	}
	return binary.LittleEndian.AppendUint64(append(b, tag), uint64(v))
}

func appendBytesField[T []byte | string](b []byte, tag byte, v T) []byte {
	if len(v) == 0 {
		return b
	}
	b = binary.AppendUvarint(append(b, tag), uint64(len(v)))
	return append(b, v...)
}

// batchIn decodes the ApplyRequests of one batch. The fields "entries" and "host" use the
// memory of the received messages. They are valid until reset is called.
type batchIn struct {
	batch   uint64
	entries []fsm.Entry
	last    bool
	time    int64
	host    []byte
	notices []fsm.Notice
	late    fsm.Late
	seed    fsm.Seed
	held    []mem.Buffer
}

func (f *batchIn) reset() {
	for _, b := range f.held {
		b.Free()
	}
	clear(f.held)
	clear(f.entries)
	*f = batchIn{entries: f.entries[:0], held: f.held[:0]}
}

func (f *batchIn) fill(data mem.BufferSlice) error {
	buf := data.MaterializeToBuffer(buffers)
	f.held = append(f.held, buf)
	return eachField(buf.ReadOnlyData(), func(tag byte, v value) error {
		switch tag {
		case requestBatch:
			f.batch = v.num
		case requestEntries:
			f.entries = append(f.entries, fsm.Entry{})
			return decodeEntry(v.bytes, &f.entries[len(f.entries)-1])
		case requestLast:
			f.last = v.num != 0
		case requestTime:
			f.time = int64(v.num)
		case requestHost:
			f.host = v.bytes
		case requestLateWait:
			f.late.Wait = v.num != 0
		case requestLateFire:
			f.late.Fire = int(min(v.num, math.MaxInt32))
		case requestSeed:
			copy(f.seed[:], v.bytes)
		case requestNotices:
			notice, err := decodeNotice(v.bytes)
			f.notices = append(f.notices, notice)
			return err
		}
		return nil
	})
}

func decodeEntry(b []byte, e *fsm.Entry) error {
	for len(b) > 0 {
		tag, v, n := consume(b)
		if n < 0 {
			return errMalformed
		}
		b = b[n:]
		switch tag {
		case entryIndex:
			e.Index = v.num
		case entryTime:
			e.Time = int64(v.num)
		case entryData:
			e.Data = v.bytes
		case entryQuota:
			e.Quota = int64(v.num)
		case entryCaller:
			e.Caller.ID = v.num
		case entryCallerName:
			e.Caller.Name = string(v.bytes)
		}
	}
	return nil
}

// resultsIn decodes the ApplyReplies of one batch into results, which must be empty. The host may keep the
// values, because their memory is never reused.
type resultsIn struct {
	batch   uint64
	results []fsm.Result
	filled  int
	last    bool
	failure *fsmpb.Failure
	state   int64
	fired   int // timers that the newest message has told of
	failing handlerFailures
	spare   []fsm.Output // room for the first outputs of further results
	// keepsAll is for a caller that wants all outputs in their results, however many they are.
	keepsAll bool
	// The result of the newest output, and the size of its outputs that were not handed over.
	outputsOf    uint64
	outputsBytes int
}

var errTooMany = errors.New("more results than commands")

func (f *resultsIn) fill(data mem.BufferSlice) error {
	complete := f.filled
	f.fired = 0
	return eachField(data.Materialize(), func(tag byte, v value) error {
		switch tag {
		case replyBatch:
			f.batch = v.num
		case replyResults:
			if f.filled == len(f.results) {
				return errTooMany
			}
			f.filled++
			return decodeResult(v.bytes, &f.results[f.filled-1])
		case replyOutputs:
			return f.addOutput(v.bytes, complete)
		case replyLast:
			f.last = v.num != 0
		case replyState:
			f.state = int64(v.num)
		case replyTimersFired:
			f.fired = int(min(v.num, math.MaxInt32))
		case replyTimersFailing:
			f.failing.timers.Count = int64(min(v.num, math.MaxInt64))
		case replyTimerFailure:
			f.failing.timers.Newest = string(v.bytes[:min(len(v.bytes), handlerFailureBytesMax)])
		case replyNoticeFailure:
			f.failing.notice = string(v.bytes[:min(len(v.bytes), handlerFailureBytesMax)])
		case replyFailure:
			f.failure = new(fsmpb.Failure)
			return proto.Unmarshal(v.bytes, f.failure)
		}
		return nil
	})
}

func decodeResult(b []byte, r *fsm.Result) error {
	for len(b) > 0 {
		tag, v, n := consume(b)
		if n < 0 {
			return errMalformed
		}
		b = b[n:]
		switch tag {
		case resultValue:
			r.Value = v.bytes
		case resultErr:
			r.Err = string(v.bytes)
		case resultDue:
			r.Due = int64(v.num)
		}
	}
	return nil
}

// value is the content of a field: num for numbers, bytes for everything else.
type value struct {
	num   uint64
	bytes []byte
}

var errMalformed = errors.New("malformed message")

func eachField(b []byte, take func(byte, value) error) error {
	for len(b) > 0 {
		tag, v, n := consume(b)
		if n < 0 {
			return errMalformed
		}
		if err := take(tag, v); err != nil {
			return fmt.Errorf("field %d: %w", tag>>3, err)
		}
		b = b[n:]
	}
	return nil
}

// consume decodes the first field of b and returns its length, which is negative if the
// field is malformed. If the field's number is above 15, the tag is 0, which no known field has.
func consume(b []byte) (tag byte, v value, n int) {
	if len(b) >= 3 && b[0] >= 1<<3 && b[0] < 0x80 && b[0]&7 == tagBytes { // the most frequent field: a number below 16, and less than 16 KiB
		size, from := int(b[1]), 2
		if size >= 0x80 {
			size, from = size&0x7f|int(b[2])<<7, 3
		}
		if end := from + size; size < 1<<14 && end <= len(b) {
			return b[0], value{bytes: b[from:end:end]}, end
		}
	}
	num, typ, n := protowire.ConsumeTag(b)
	if n < 0 {
		return 0, v, n
	}
	m := 0
	switch typ {
	case protowire.VarintType:
		v.num, m = protowire.ConsumeVarint(b[n:])
	case protowire.Fixed64Type:
		v.num, m = protowire.ConsumeFixed64(b[n:])
	case protowire.BytesType:
		v.bytes, m = protowire.ConsumeBytes(b[n:])
		v.bytes = v.bytes[:len(v.bytes):len(v.bytes)]
	default:
		m = protowire.ConsumeFieldValue(num, typ, b[n:])
	}
	if m < 0 {
		return 0, value{}, m
	}
	if num < 16 {
		tag = byte(num)<<3 | byte(typ)
	}
	return tag, v, n + m
}
