package replica

import (
	"context"
	"crypto/sha256"
	"io"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// WriteBackup is the reverse of LoadBackup: it writes an archive of an opened machine that belongs to no group. The
// spool is an empty temporary file.
//
// The archive has no sessions, and the command number 0. That is safe for fencing tokens, because a restore makes the numbers
// jump above those of the past. A group whose feature level is too low for that refuses the archive.
func WriteBackup(ctx context.Context, w io.Writer, m fsm.Machine, opened fsm.Opened, spool io.ReadWriteSeeker) error {
	state, err := m.Snapshot(ctx)
	if err != nil {
		return err
	}
	defer state.Release()
	info := BackupInfo{Taken: time.Now().UTC()}
	info.MachineName, info.MachineVersion = opened.Name, opened.Version
	payload := &statefile.PayloadWriter{Ctx: ctx, Machine: state, Info: statefile.Info{
		Level: level.NumbersJump, Time: info.Taken.UnixNano(), MachineName: opened.Name, MachineVersion: opened.Version,
	}}
	sum := sha256.New()
	if info.Bytes, err = payload.WriteTo(io.MultiWriter(spool, sum)); err != nil {
		return err
	}
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return statefile.WriteBackup(w, info, spool, sum.Sum(nil))
}
