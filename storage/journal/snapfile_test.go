package journal

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// snapshotParts are the parts of a snapshot's file, with a payload of one piece.
type snapshotParts struct {
	meta    vsr.Snapshot
	extra   []byte // after the metadata
	trailer func(t []byte)
	seed    uint64
}

var smallPayload = []byte("payload")

func (p *snapshotParts) encode() []byte {
	envelope := append(vsrwire.AppendSnapshot(nil, &p.meta), p.extra...)
	b := append(le.AppendUint64(nil, seededSum(0, smallPayload)), envelope...)
	b = le.AppendUint32(le.AppendUint32(b, trailerMagic), Version)
	b = le.AppendUint64(b, uint64(len(smallPayload)))
	b = le.AppendUint32(le.AppendUint32(b, pieceBytes), uint32(len(envelope)))
	if p.trailer != nil {
		p.trailer(b[len(b)-trailerSize+8:])
	}
	return slices.Concat(smallPayload, le.AppendUint64(b, seededSum(p.seed, b)))
}

func intactSnapshot() *snapshotParts {
	return &snapshotParts{meta: vsr.Snapshot{
		Header: vsr.Header{Op: 5, Kind: vsr.KindUser, Count: 1}, Size: uint64(len(smallPayload)), Sum: vsr.BodySum(smallPayload),
		Members: vsr.NewMembership(vsr.Member{ID: 7, Role: vsr.Voter, Name: "n1"}),
	}}
}

func verifyFile(fs FS) error {
	s, err := (&Config{FS: fs}).openStored("snap", 5, 0)
	if err != nil {
		return err
	}
	return errors.Join(s.verify(nil), s.f.Close())
}

// Each file has one fault, and checksums that were computed with it.
func TestInvalidSnapshotFiles(t *testing.T) {
	for name, change := range map[string]func(*snapshotParts){
		"":                  func(*snapshotParts) {},
		"magic":             func(p *snapshotParts) { p.trailer = func(t []byte) { t[0]++ } },
		"version":           func(p *snapshotParts) { p.trailer = func(t []byte) { t[4]++ } },
		"size of a piece":   func(p *snapshotParts) { p.trailer = func(t []byte) { t[16]++ } },
		"size of metadata":  func(p *snapshotParts) { p.trailer = func(t []byte) { t[20]++ } },
		"another group":     func(p *snapshotParts) { p.seed++ },
		"invalid metadata":  func(p *snapshotParts) { p.meta.Members.Members[0].Role = 99 },
		"extra metadata":    func(p *snapshotParts) { p.extra = []byte{0} },
		"another op":        func(p *snapshotParts) { p.meta.Header.Op++ },
		"another checksum":  func(p *snapshotParts) { p.meta.Sum++ },
		"an unused payload": func(p *snapshotParts) { p.meta.Size, p.meta.Sum = 0, vsr.BodySum(nil) },
		"a size that overflows": func(p *snapshotParts) {
			p.trailer = func(t []byte) { // the sum of all sizes is right
				le.PutUint64(t[8:], 1<<64-1)
				le.PutUint32(t[20:], le.Uint32(t[20:])+8+uint32(len(smallPayload))+1)
			}
		},
	} {
		fs, p := memfs.New(), intactSnapshot()
		change(p)
		fs.Put("snap", p.encode())
		if err := verifyFile(fs); name == "" && err != nil || name != "" && !errors.Is(err, ErrDamaged) {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestUnreadableSnapshotNamesTheCause(t *testing.T) {
	file := intactSnapshot().encode()
	for _, off := range []int{0, len(smallPayload), len(file) - 1} {
		fs := memfs.New()
		fs.Put("snap", file)
		fs.Unreadable("snap", int64(off), 1)
		if err := verifyFile(fs); !errors.Is(err, syscall.EIO) {
			t.Errorf("byte %d: %v", off, err)
		}
	}
}
