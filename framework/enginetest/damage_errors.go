package enginetest

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// The scenarios of Damage in which a disk's fault passes: while the replicas run, or after one start.

// diskErrors makes the disks of running replicas fail, fill up or hang for a while. The
// engine may stop or wait. After a restart on the same directories the group must have
// all acknowledged commands.
func (r *damageRunner) diskErrors(t *testing.T) {
	if !r.s.Driver.Features.DiskFaults {
		t.Skip("this engine does not support disk faults")
	}
	rounds := 1
	if r.all {
		rounds = 20
	}
	for _, fault := range []struct {
		name string
		is   engine.DiskFault
	}{
		{"Broken", engine.DiskFault{Broken: true}},
		{"Full", engine.DiskFault{Full: true}},
		{"Slow", engine.DiskFault{Slow: time.Minute}},
	} {
		for _, whose := range []struct {
			name   string
			voters int
			few    bool // the fault affects one replica only
		}{{"Alone", 1, true}, {"OneOfThree", 3, true}, {"AllOfThree", 3, false}} {
			t.Run(fault.name+"/"+whose.name, func(t *testing.T) {
				x := r.specimen(t, scenario{voters: whose.voters})
				t.Parallel()
				x.run(t, r.s, func(b *engineGroup) {
					d := &damageRun{engineGroup: b, of: x, rng: r.rng(t.Name()), damaged: map[*member]string{}, refused: map[*member]error{}, reopens: true}
					defer d.end()
					d.failDisks(rounds, fault.is, whose.few)
				})
			})
		}
	}
}

func (d *damageRun) failDisks(rounds int, fault engine.DiskFault, few bool) {
	for _, n := range d.nodes {
		n.disk = engine.NewDiskFaults()
	}
	d.start(d.nodes...)
	for range rounds {
		l := d.leader()
		faulty := d.nodes
		if few {
			faulty = d.nodes[d.rng.IntN(len(d.nodes)):][:1]
		}
		l.send(times(5, 200)...) // in flight when the fault begins
		for _, n := range faulty {
			n.disk.Set(fault)
		}
		for range 40 {
			for _, n := range d.live() {
				if n.e.Status().Role == engine.RoleLeader {
					n.send(times(1+d.rng.IntN(4), 10+d.rng.IntN(3000))...)
				}
			}
			time.Sleep(time.Duration(d.rng.IntN(200)) * time.Millisecond)
		}
		for _, n := range faulty {
			n.disk.Set(engine.DiskFault{})
		}
		time.Sleep(quiet) // an engine may stop some time after its disk failed
		for _, n := range d.nodes {
			if d.rng.IntN(3) == 0 {
				d.reopen(n)
			}
		}
		d.check(mustServe)
	}
}

// reopen restarts a replica after a disk fault.
func (d *damageRun) reopen(n *member) {
	d.t.Helper()
	d.damaged[n] = "its disk failed" // so Close may report the failure again
	d.stop(n)
	delete(d.damaged, n)
	d.start(n)
}

// reopenStopped restarts all replicas that an error has stopped, as a Node does. It does so only
// if d.reopens is set.
func (d *damageRun) reopenStopped() {
	d.t.Helper()
	for _, n := range d.live() {
		if d.reopens && n.e.Status().Err != nil {
			d.reopen(n)
		}
	}
}

// unreadable is the kind of damage in which every read of a file fails.
const unreadable = "unreadable"

// passingFaults kills a group in the middle of its writes. At the next start, a file is missing or cannot be read. The
// group may wait, but must not continue without an acknowledged command, and must serve when the fault has passed.
func (r *damageRunner) passingFaults(t *testing.T) {
	if supports := r.s.Driver.SupportsFS; supports == nil || !supports(r.s.Options) {
		t.Skip("this engine does not keep its files on Config.FS")
	}
	for _, sc := range []scenario{
		{name: "One", voters: 1, run: passOnAll},
		{name: "AllOfThree", voters: 3, run: passOnAll},
		{name: "WithALaggingVoter", voters: 3, lagging: true, run: passWithLagging},
	} {
		t.Run(sc.name, func(t *testing.T) {
			x := newSpecimen(t, r.s, specimenKind{id: 0xda, voters: sc.voters, lagging: sc.lagging, isBusy: true})
			if t.Failed() {
				return
			}
			for _, name := range x.now[0].names() {
				if !r.all && !bytes.Contains(x.now[0].files[name].data, x.newest) {
					continue
				}
				for _, w := range []damage{{kind: unreadable, file: name}, {kind: deleted, file: name}} {
					t.Run(w.String(), func(t *testing.T) {
						if why := r.excused(passing, w); why != "" {
							t.Skip(why)
						}
						t.Parallel()
						r.run(t, sc, x, w)
					})
				}
			}
		})
	}
}

// passOnAll: no replica has a good copy while the fault lasts.
func passOnAll(d *damageRun) {
	var ends []func()
	for _, n := range d.nodes {
		ends = append(ends, d.beginFault(n))
	}
	d.start(d.nodes...)
	d.check(mayHalt)
	for i, n := range d.nodes {
		d.stop(n)
		ends[i]()
	}
	d.start(d.nodes...)
	d.check(mustServe)
}

// passWithLagging: of the two replicas that run, only the one with the fault has the last acknowledged writes.
func passWithLagging(d *damageRun) {
	d.beginFault(d.nodes[0])
	d.start(d.nodes[0], d.nodes[2])
	d.check(mayWait)
	d.start(d.nodes[1])
	d.check(mustServe)
}

// beginFault applies this run's fault to a stopped replica. The result ends it: a deleted file is put back, unless the
// engine has created another.
func (d *damageRun) beginFault(n *member) (end func()) {
	d.t.Helper()
	files := d.of.now[slices.Index(d.nodes, n)]
	file := files.counterpart(d.damage.file, d.of.now[0])
	if file == "" {
		return func() {}
	}
	name := filepath.Join(n.dir, file)
	d.damaged[n] = d.damage.String()
	if d.damage.kind == unreadable {
		n.fs = unreadableFS{storage.OS, name}
		return func() { n.fs = nil }
	}
	if err := os.Remove(name); err != nil {
		d.t.Fatal(err)
	}
	return func() {
		if _, err := os.Stat(name); !errors.Is(err, fs.ErrNotExist) {
			return
		}
		f := files.files[file]
		if err := errors.Join(os.WriteFile(name, f.data, 0o600), os.Truncate(name, f.size)); err != nil && !errors.Is(err, fs.ErrNotExist) { // its directory may be gone
			d.t.Fatal(err)
		}
	}
}

// unreadableFS fails all reads of the file with one name.
type unreadableFS struct {
	storage.FS
	name string
}

func (u unreadableFS) OpenFile(name string, flag int) (storage.File, error) {
	f, err := u.FS.OpenFile(name, flag)
	if err != nil || name != u.name {
		return f, err
	}
	return unreadableFile{f, name}, nil
}

type unreadableFile struct {
	storage.File
	name string
}

func (f unreadableFile) ReadAt([]byte, int64) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: f.name, Err: syscall.EIO}
}
