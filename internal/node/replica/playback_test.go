package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/testkit/fakeengine"
	"github.com/klauspost/compress/zstd"
)

// Package internal/app/replay has the tests on real engines.

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) export() ([]byte, service.SnapshotReport) {
	r.t.Helper()
	var file bytes.Buffer
	rep, err := r.g.Export(context.Background(), &file)
	r.must(err)
	return file.Bytes(), rep
}

func (r *rig) takeSnapshot() {
	r.t.Helper()
	_, err := r.g.Snapshot(context.Background())
	r.must(err)
}

// restoreOwnBackup restores the present state after one more command.
func (r *rig) restoreOwnBackup() (hash [32]byte) {
	r.t.Helper()
	var backup bytes.Buffer
	_, err := r.g.Backup(context.Background(), &backup)
	r.must(err)
	r.mustAdd(1000, service.Session{})
	hash, _, err = r.g.StageRestore(context.Background(), &backup)
	r.must(err)
	r.must(r.restore(context.Background(), hash))
	return hash
}

// lonelySum makes machines that share nothing, so that one can restore while another writes its snapshot.
func lonelySum(ctx context.Context) (fsm.Machine, error) { return newSumShared().factory(ctx) }

// playAll plays a file to its end or its first error, and calls "each" after every entry.
func playAll(file io.ReaderAt, machine fsm.Factory, each func(*Playback)) (*Export, error) {
	x, err := OpenExport(context.Background(), file)
	if err != nil {
		return nil, err
	}
	p, err := x.Play(context.Background(), PlaybackConfig{Machines: func(string) (fsm.Factory, error) { return machine, nil }})
	if err != nil {
		return x, err
	}
	defer p.Close()
	for each(p); ; each(p) {
		if _, err := p.Next(); err == io.EOF {
			return x, nil
		} else if err != nil {
			return x, err
		}
	}
}

func (r *rig) playedSum(file []byte) (x *Export, sum uint64) {
	r.t.Helper()
	x, err := playAll(bytes.NewReader(file), lonelySum, func(p *Playback) { sum = p.a.machine.(*sumMachine).sum })
	r.must(err)
	return x, sum
}

// sampleExport has a snapshot, a session, a retry, an upgrade and a restore.
func sampleExport(t testing.TB) []byte {
	r := newRig(t, func(r *rig) {
		r.cfg.CreatedLevel = level.Max
		r.cfg.Machines = func(string) (fsm.Factory, error) { return lonelySum, nil }
	})
	id := r.session(1)
	r.mustAdd(1, service.Session{ID: id, Seq: 1})
	r.takeSnapshot()
	r.engine.FailSnapshots(errors.New("the export needs the log"))
	r.mustAdd(1, service.Session{ID: id, Seq: 1})
	r.mustAdd(2, service.Session{ID: id, Seq: 2})
	r.must(r.upgradeTo("sum@2"))
	r.restoreOwnBackup()
	r.mustAdd(4, service.Session{})
	file, _ := r.export()
	if x, sum := r.playedSum(file); sum != 7 || x.Export.AfterNumber != 1 || len(x.Machines) != 2 {
		t.Fatalf("the sum is %d: %+v", sum, x)
	}
	return file
}

func TestEveryCutAndWrongByteOfAnExportIsNamed(t *testing.T) {
	file := sampleExport(t)
	expect := func(at int, file []byte, words ...string) {
		t.Helper()
		_, err := OpenExport(t.Context(), bytes.NewReader(file))
		if err == nil || !slices.ContainsFunc(words, func(w string) bool { return strings.Contains(err.Error(), w) }) {
			t.Fatalf("at byte %d of %d: %v; expected %q", at, len(file), err, words)
		}
	}
	for at := range file {
		expect(at, file[:at], "cut short")
		wrong := bytes.Clone(file)
		wrong[at] ^= 0x10
		expect(at, wrong, "damaged")
	}
	expect(len(file), append(file, 0), "damaged")
}

func TestBackupsAndExportsAreNotMistakenForEachOther(t *testing.T) {
	r := newRig(t, nil)
	var backup bytes.Buffer
	_, err := r.g.Backup(t.Context(), &backup)
	r.must(err)
	if _, err := OpenExport(t.Context(), bytes.NewReader(backup.Bytes())); err == nil || !strings.Contains(err.Error(), "a backup of one group") {
		t.Errorf("a backup as an export: %v", err)
	}
	file, _ := r.export()
	if _, _, err := r.g.StageRestore(t.Context(), bytes.NewReader(file)); err == nil || !strings.Contains(err.Error(), "an export of a group") {
		t.Errorf("an export as a backup: %v", err)
	}
}

func TestExportNeedsNoMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.mustAdd(100, service.Session{})
		entered, unblock := r.shared.block("apply", false)
		answered := r.commitTogether(2, service.SessionID{})
		<-entered
		file, rep := r.export()
		unblock()
		answered()
		if _, sum := r.playedSum(file); sum != 111 || rep.Number != 1 || !rep.Export.Unexecuted {
			t.Errorf("the sum is %d: %+v, %+v", sum, rep, rep.Export)
		}
	})
}

func TestExportEndsBeforeAnUpgradeWithoutAnOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, nil)
		v.mustAdd(1, service.Session{})
		v.engine.Hold() // so no outcome is committed
		h := &codec.Header{Time: 1}
		v.engine.Append(engine.Entry{Kind: engine.KindControl, Data: entryOf(h, encodeUpgrade(codec.Successor{Machine: "sum@2"}, time.Minute))}, engine.Entry{Kind: engine.KindCommand, Data: entryOf(h, num(10))})
		file, _ := v.export()
		v.engine.Release()
		if x, sum := v.playedSum(file); sum != 1 || len(x.Machines) != 1 {
			t.Errorf("the sum is %d: %+v", sum, x)
		}
	})
}

// A second request for the same machine never gets an outcome, and an upgrade that was called off changes nothing.
func TestPlaybackPassesUpgradesThatChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, func(r *rig) { r.engine.KeepLog, r.cfg.MachineName = true, "sum@1" })
		if err := v.upgradeTo("sum@3"); !errors.Is(err, engine.ErrNotUpgraded) {
			t.Fatal(err)
		}
		v.must(v.upgrade())
		v.must(v.upgrade())
		v.mustAdd(1, service.Session{})
		file, _ := v.export()
		if x, sum := v.playedSum(file); sum != 1 || !slices.Equal(x.Machines, []string{"sum@1", "sum@2"}) {
			t.Errorf("the sum is %d: %+v", sum, x)
		}
	})
}

func TestExportBeginsAfterARestoreWhoseBackupIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.engine.KeepLog = true })
		r.mustAdd(1, service.Session{})
		hash := r.restoreOwnBackup()
		r.takeSnapshot()
		r.mustAdd(2, service.Session{})
		for _, after := range []uint64{0, 2} {
			file, rep := r.export()
			if _, sum := r.playedSum(file); sum != 3 || rep.Export.AfterNumber != after {
				t.Errorf("the sum is %d: %+v; expected it to begin after %d", sum, rep.Export, after)
			}
			r.g.a.staged.Remove(hash)
		}
	})
}

func TestARestartKeepsTheBackupsThatAnExportNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.engine.KeepLog = true })
		const restores = 4 // more than are kept in any case
		for range restores {
			r.mustAdd(1, service.Session{})
			r.restoreOwnBackup()
		}
		r.takeSnapshot()
		r.restart()
		r.mustAdd(1, service.Session{})
		r.takeSnapshot()
		file, rep := r.export()
		if _, sum := r.playedSum(file); sum != restores+1 || rep.Export.AfterNumber != 0 {
			t.Errorf("the sum is %d: %+v; expected it to begin with the group", sum, rep.Export)
		}
	})
}

func TestPlaybackAcrossARecovery(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.CreatedLevel = level.Max })
	r.mustAdd(1, service.Session{})
	r.close()
	r.cfg.Identity.Incarnation = 1
	r.open()
	r.until("the numbers jump", func() bool { return !r.g.a.renumbering.Load() })
	want := r.mustAdd(2, service.Session{}).Token
	file, _ := r.export()
	var got service.Token
	if _, err := playAll(bytes.NewReader(file), lonelySum, func(p *Playback) { got = service.Token{History: p.a.history, Number: p.a.st.number} }); err != nil || got != want || got.Number < 1e6 {
		t.Errorf("%v: the playback ends at %+v, the group at %+v", err, got, want)
	}
}

// compacting drops the log before its second snapshot just when an export reads it.
type compacting struct {
	*fakeengine.Engine
	at       []engine.Position
	payloads [][]byte
}

func (c *compacting) OpenOldestSnapshot() (engine.Position, io.ReadCloser, error) {
	return c.at[0], io.NopCloser(bytes.NewReader(c.payloads[0])), nil
}

func (c *compacting) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	if len(c.at) == 3 && from > c.at[0] && maxBytes == catchUpBytes {
		c.at, c.payloads = c.at[1:], c.payloads[1:]
	}
	if len(c.at) > 0 && from <= c.at[0] {
		return nil, 0, &engine.CompactedError{Oldest: c.at[0] + 1}
	}
	return c.Engine.Entries(from, maxBytes)
}

func TestASnapshotDuringAnExportCostsItOnlyTheOldest(t *testing.T) {
	c := &compacting{}
	r := newRig(t, func(r *rig) {
		r.engine.KeepLog, c.Engine = true, r.engine
		r.cfg.Engine.New = func(ctx context.Context, config engine.Config) (engine.Engine, error) {
			_, err := r.engine.Driver().New(ctx, config)
			return c, err
		}
	})
	for range 3 {
		r.mustAdd(1, service.Session{})
		r.takeSnapshot()
		c.at, c.payloads = append(c.at, r.engine.Status().Snapshot), append(c.payloads, r.engine.Snap)
	}
	file, rep := r.export()
	if _, sum := r.playedSum(file); sum != 3 || rep.Export.AfterNumber != 2 {
		t.Errorf("the sum is %d: %+v", sum, rep.Export)
	}
}

func TestOneExportIsCopiedAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Snapshots.BytesPerSec = 1 })
		for range 3 {
			go func() { _, _ = r.g.Export(t.Context(), io.Discard) }()
		}
		if synctest.Wait(); len(r.staged()) != 1 {
			t.Errorf("the copies are %v", r.staged())
		}
		time.Sleep(time.Hour)
	})
}

func TestMemoryOfAPlaybackDoesNotGrowWithTheFile_extended(t *testing.T) {
	if race.Enabled {
		t.Skip("it runs on one goroutine")
	}
	peak := func(commands int) (most uint64) {
		file, err := os.Create(filepath.Join(t.TempDir(), "export"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		w := statefile.NewExportWriter(file)
		defer w.Close()
		err = w.Begin(&statefile.ExportHead{
			Last: engine.Position(commands), CreatedLevel: level.Max, Limits: service.Limits{}.WithDefaults(),
			SnapshotReport: service.SnapshotReport{Position: engine.Position(commands), Export: &service.ExportReport{}},
		}, nil)
		for i := 1; i <= commands && err == nil; i++ {
			err = w.Entry(&engine.Entry{Position: engine.Position(i), Kind: engine.KindCommand, Data: entryOf(&codec.Header{Time: int64(i)}, kv.Put("k", make([]byte, 500), 0))}, nil)
		}
		if err := errors.Join(err, w.End()); err != nil {
			t.Fatal(err)
		}
		var last uint64
		_, err = playAll(file, func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, func(p *Playback) {
			if last, _ = p.Now(); last == uint64(commands) {
				var m runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&m)
				most = m.HeapAlloc
			}
		})
		if err != nil || last != uint64(commands) {
			t.Fatalf("played %d of %d commands: %v", last, commands, err)
		}
		return most
	}
	// The smaller file already fills the decoder's window, and the machine's own history of changes.
	if small, large := peak(40_000), peak(400_000); large > small+4<<20 {
		t.Errorf("%d KiB after 20 MB of commands, but %d KiB after 200 MB", small>>10, large>>10)
	}
}

// appendOnlyChunk appends a chunk and the end of all chunks, with right checksums.
func appendOnlyChunk(b, chunk []byte) []byte {
	table, add := crc32.MakeTable(crc32.Castagnoli), binary.LittleEndian.AppendUint32
	sum := add(nil, crc32.Checksum(chunk, table))
	return add(add(slices.Concat(add(b, uint32(len(chunk))), sum, chunk), 0), crc32.Checksum(sum, table))
}

// FuzzExport changes the file itself, and also its content under right checksums.
func FuzzExport(f *testing.F) {
	file := sampleExport(f)
	const start = len("DIARCHYX") + 2
	enc, _ := zstd.NewWriter(nil)
	dec, _ := zstd.NewReader(nil)
	defer dec.Close()
	content, err := dec.DecodeAll(file[start+8:len(file)-8], nil) // the sample has one chunk
	if err != nil {
		f.Fatal(err)
	}
	f.Add(file)
	f.Add(content)
	f.Fuzz(func(t *testing.T, b []byte) {
		sealed := appendOnlyChunk(bytes.Clone(file[:start]), enc.EncodeAll(b, nil))
		_, _ = playAll(bytes.NewReader(b), lonelySum, func(*Playback) {})
		if _, err := playAll(bytes.NewReader(sealed), lonelySum, func(*Playback) {}); err != nil && bytes.Equal(b, content) {
			t.Fatal(err)
		}
	})
}
