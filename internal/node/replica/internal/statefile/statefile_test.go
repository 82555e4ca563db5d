package statefile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// An encoder is used again, and remembers what it has compressed before.
func TestEqualStatesGiveEqualBytes(t *testing.T) {
	write := func(size noise) []byte {
		var b bytes.Buffer
		w := PayloadWriter{Ctx: t.Context(), Machine: size, Info: Info{MachineName: "noise"}}
		if _, err := w.WriteTo(&b); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	first := write(200 << 10)
	write(300 << 10)
	if !bytes.Equal(first, write(200<<10)) {
		t.Error("the same state gives other bytes after another snapshot")
	}
}

func FuzzPayload(f *testing.F) {
	var b bytes.Buffer
	w := PayloadWriter{Ctx: f.Context(), Machine: noise(7), Info: Info{Number: 3, MachineName: "sum"}}
	if _, err := w.WriteTo(&b); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add([]byte(payloadMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) < 1<<16 {
			_ = CheckPayload(bytes.NewReader(b), io.Discard) // it must return and not panic
		}
	})
}

// TestSnapshotsKeepTheirFormatBelowCallers: nodes that stop at the level before must find the incarnation
// and the quota, and nothing that they cannot read.
func TestSnapshotsKeepTheirFormatBelowCallers(t *testing.T) {
	for format, info := range map[uint16]Info{
		FormatLevelled:  {Level: level.Callers - 1},
		FormatRecovered: {Level: level.Callers - 1, Incarnation: 7},
		FormatQuota:     {Level: level.Callers - 1, Incarnation: 7, Quota: codec.Quota{Bytes: 100, At: 5}},
		FormatCallers:   {Level: level.Callers, Incarnation: 7, Quota: codec.Quota{Bytes: 100, At: 5}},
	} {
		info.NewestEvent.Number, info.Calls = 9, []byte{0}
		var got Info
		err := got.read(info.append(nil), format)
		if err != nil || info.version() != format || got.Incarnation != info.Incarnation || got.Quota != info.Quota {
			t.Errorf("%+v is written in format %d, and read in format %d as %+v, %v", info, info.version(), format, got, err)
		}
	}
}

// noise is a state of so many bytes that cannot be compressed.
type noise int64

func (n noise) WriteTo(w io.Writer) (int64, error) {
	return io.CopyN(w, rand.NewChaCha8([32]byte{1}), int64(n))
}

func (noise) Release() {}

func TestBackupGivesItsPayloadAndStateBack(t *testing.T) {
	var payload, backup, gotPayload, state, gotState bytes.Buffer
	size := noise(2*ChunkBytes + 1)
	n, err := (&PayloadWriter{Ctx: t.Context(), Machine: size}).WriteTo(&payload)
	_, _ = size.WriteTo(&state)
	sum := sha256.Sum256(payload.Bytes())
	info := BackupInfo{Group: "g", SnapshotReport: service.SnapshotReport{Number: 3, Bytes: n}}
	if err := errors.Join(err, WriteBackup(&backup, info, bytes.NewReader(payload.Bytes()), sum[:])); err != nil {
		t.Fatal(err)
	}
	if !bytes.Contains(backup.Bytes(), []byte("{\n  \"format\": 1,\n  \"group\": \"g\",\n")) {
		t.Error("meta.json has another form")
	}
	got, hash, err := ReadBackup(&backup, &gotPayload, &gotState)
	if err != nil || got.Group != "g" || got.Number != 3 || hash != sum || gotPayload.String() != payload.String() || gotState.String() != state.String() {
		t.Errorf("%+v with %d and %d bytes, %v", got, gotPayload.Len(), gotState.Len(), err)
	}
}
