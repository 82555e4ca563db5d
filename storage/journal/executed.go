package journal

import (
	"os"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The file "executed" names the newest entry that the replica has executed (vsr.Executed). Nothing
// relies on it, so it is never synced, and an error does not stop the journal. It survives the end
// of the process at once, and a power cut once the operating system has written it.
const (
	executedName = "executed"
	executedSize = 40
	// The shortest time between two writes. With many active journals, these writes would take a tenth of the node's CPU time.
	executedEvery          = 50 * time.Millisecond
	executedEveryInCompany = 250 * time.Millisecond
	// executedOpenFor is how long the file stays open after a write.
	executedOpenFor = time.Second
)

// SetExecuted makes the journal store a value for State.Executed soon. It does not wait for the disk.
func (j *Journal) SetExecuted(x vsr.Executed) {
	if j.c.Memory {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.executed.Op != 0: // a write is due already
	case j.sharing.hasCompany.Load():
		j.executedDue.Reset(executedEveryInCompany)
	default:
		j.executedDue.Reset(executedEvery)
	}
	j.executed = x
}

// writeExecuted stores the value of SetExecuted, or closes the file if there is no new one.
func (j *Journal) writeExecuted() {
	j.mu.Lock()
	x := j.executed
	j.executed = vsr.Executed{}
	if x.Op != 0 {
		j.executedDue.Reset(executedOpenFor)
	}
	j.mu.Unlock()
	if x.Op == 0 || j.hasFailed() {
		j.executedFile.close()
		return
	}
	b := make([]byte, 0, executedSize)
	for _, n := range []uint64{x.Epoch, uint64(x.View), uint64(x.Op), uint64(x.Checksum)} {
		b = le.AppendUint64(b, n)
	}
	if err := j.executedFile.write(&j.c, le.AppendUint64(b, seededSum(j.seed, b))); err != nil {
		j.c.Logger.Debug("journal: cannot store the newest executed entry", "dir", j.c.Dir, "err", err)
	}
}

// executedFile is the file while it is open. It belongs to the janitor.
type executedFile struct{ f File }

func (e *executedFile) write(c *Config, b []byte) error {
	if e.f == nil {
		f, err := c.FS.OpenFile(filepath.Join(c.Dir, executedName), os.O_RDWR|os.O_CREATE)
		if err != nil {
			return err
		}
		e.f = f
	}
	_, err := e.f.WriteAt(b, 0)
	return err
}

func (e *executedFile) close() {
	if e.f != nil {
		_ = e.f.Close()
		e.f = nil
	}
}

// readExecuted returns the zero value if the file is missing, torn or damaged.
func (c *Config) readExecuted(seed uint64) vsr.Executed {
	f, err := c.FS.OpenFile(filepath.Join(c.Dir, executedName), os.O_RDONLY)
	if err != nil {
		return vsr.Executed{}
	}
	defer f.Close()
	b := make([]byte, executedSize)
	if n, _ := f.ReadAt(b, 0); n < len(b) || le.Uint64(b[32:]) != seededSum(seed, b[:32]) {
		if n > 0 {
			c.Logger.Warn("journal: the file that names the newest executed entry is torn or damaged; it is ignored", "dir", c.Dir)
		}
		return vsr.Executed{}
	}
	return vsr.Executed{Epoch: le.Uint64(b), View: vsr.View(le.Uint64(b[8:])), Op: vsr.Op(le.Uint64(b[16:])), Checksum: vsr.Checksum(le.Uint64(b[24:]))}
}
