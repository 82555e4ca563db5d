package replica

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/service"
)

// A backup is a tar archive of three files: meta.json (backupMeta), payload.bin (see
// payload.go; the same on every engine) and SHA256SUMS with the hashes of the other two.
// The field Members is for information only: a restore ignores it.
type backupMeta struct {
	Format int `json:"format"`
	BackupInfo
}

const (
	backupFormat = 1
	metaFile     = "meta.json"
	payloadFile  = "payload.bin"
	sumsFile     = "SHA256SUMS"
	metaBytesMax = 1 << 20
)

// Backup writes an archive of the state this replica has applied. On a leader, this state
// includes everything that was committed before the call.
func (g *Group) Backup(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	return g.backup(ctx, w, false)
}

// GiveState writes an archive for another replica, which loads it with TakeState.
func (g *Group) GiveState(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	return g.backup(ctx, w, true)
}

func (g *Group) backup(ctx context.Context, w io.Writer, digests bool) (rep service.SnapshotReport, err error) {
	if g.consensus.status().Role == engine.RoleLeader {
		if err := g.barrier.awaitReadIndex(ctx); err != nil {
			return rep, err
		}
	}
	return g.archive(ctx, w, digests)
}

// BackupHere works like Backup, but contacts no other replica. It refuses if this replica has neither
// a state nor a leader: its empty backup could be taken for the group's data.
func (g *Group) BackupHere(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	if g.a.progress.position() == 0 && !g.leaders.noneSince().IsZero() {
		return rep, engine.ErrConflict.Because("this replica of group %q has no leader and has applied nothing since it started, so its backup would be empty: "+
			"save the replica with the highest APPLIED in 'diarchy group status'", g.cfg.Identity.Name)
	}
	return g.archive(ctx, w, false)
}

// archive writes the state. A backup leaves out the digests, so that it has the same
// bytes on every engine. An archive for another replica includes them.
func (g *Group) archive(ctx context.Context, w io.Writer, digests bool) (rep service.SnapshotReport, err error) {
	return g.a.archiveOf(w, tempBackup, digests, func(write captureFunc) error { return g.a.captureNow(ctx, write) })
}

// archiveOf writes the state that the function "capture" passes to its argument.
func (s *shared) archiveOf(w io.Writer, kind tempKind, digests bool, capture func(captureFunc) error) (rep service.SnapshotReport, err error) {
	// tar needs the size first, so write the payload to a temporary file.
	spool, err := s.staged.temp(kind)
	if err != nil {
		return rep, fmt.Errorf("backup: %w", err)
	}
	defer spool.remove()
	sum := sha256.New()
	err = capture(func(_ context.Context, pw *payloadWriter, at engine.Position) error {
		defer pw.machine.Release()
		if !digests {
			pw.info.digest = nil
		}
		n, err := pw.WriteTo(io.MultiWriter(spool, sum))
		rep = s.snapshotReport(&pw.info, at)
		rep.Bytes = n
		return err
	})
	if err != nil {
		return rep, spool.blame(err)
	}
	if err := spool.rewind(); err != nil {
		return rep, fmt.Errorf("backup: %w", err)
	}
	return rep, s.writeArchive(w, rep, spool, sum.Sum(nil))
}

func (s *shared) writeArchive(w io.Writer, rep service.SnapshotReport, payload io.Reader, payloadSum []byte) error {
	var members []engine.Member
	if s.consensus != nil { // a Playback has none
		members = s.consensus.status().Membership.Members
	}
	info := BackupInfo{Group: s.cfg.Identity.Name, GroupID: s.cfg.Identity.ID, Taken: s.cfg.Now().UTC(), Members: members, SnapshotReport: rep}
	meta, err := json.MarshalIndent(backupMeta{backupFormat, info}, "", "  ")
	if err != nil {
		return err
	}
	metaSum := sha256.Sum256(meta)
	sums := fmt.Sprintf("%x  %s\n%x  %s\n", metaSum, metaFile, payloadSum, payloadFile)
	t := tar.NewWriter(w)
	put := func(name string, size int64, r io.Reader) error {
		if err := t.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: size, ModTime: time.Unix(0, 0)}); err != nil {
			return err
		}
		_, err := io.Copy(t, r)
		return err
	}
	if err := cmp.Or(
		put(metaFile, int64(len(meta)), bytes.NewReader(meta)),
		put(payloadFile, rep.Bytes, payload),
		put(sumsFile, int64(len(sums)), strings.NewReader(sums)),
	); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return t.Close()
}

// InspectBackup reads an archive to its end, checks everything in it and describes it.
func InspectBackup(r io.Reader) (BackupInfo, error) {
	info, _, err := readArchive(r, io.Discard, io.Discard)
	if err != nil {
		return BackupInfo{}, err
	}
	return info, nil
}

// BackupChecksum checks an archive like InspectBackup. It also returns the hash of the
// archived machine state. For the same state, Group.Checksum returns the same hash.
func BackupChecksum(r io.Reader) (BackupInfo, string, error) {
	sum := sha256.New()
	info, _, err := readArchive(r, io.Discard, sum)
	if err != nil {
		return BackupInfo{}, "", err
	}
	return info, hex.EncodeToString(sum.Sum(nil)), nil
}

// ReadBackup checks an archive like InspectBackup, and also returns the state of its
// machine. It refuses a backup of any other machine than the named one, and a state of
// more than bytesMax bytes.
func ReadBackup(r io.Reader, machine string, bytesMax int) (BackupInfo, []byte, error) {
	state := &prefix{most: bytesMax}
	switch info, _, err := readArchive(r, io.Discard, state); {
	case err != nil:
		return BackupInfo{}, nil, stagingError(err)
	case info.MachineName != machine:
		return BackupInfo{}, nil, engine.ErrInvalid.Because("the backup is of machine %q, the group's machine is %q; nothing was changed", info.MachineName, machine)
	case state.cut:
		return info, nil, engine.ErrTooLarge.Because("the state in the backup has more than %d bytes; nothing was changed", bytesMax)
	default:
		return info, state.bytes, nil
	}
}

// prefix stores the first bytes written to it, and drops the later ones.
type prefix struct {
	bytes []byte
	most  int
	cut   bool // some were dropped
}

func (p *prefix) Write(b []byte) (int, error) {
	n := min(len(b), max(0, p.most-len(p.bytes)))
	p.bytes, p.cut = append(p.bytes, b[:n]...), p.cut || n < len(b)
	return len(b), nil
}

// DamagedError reports stored bytes that differ from those written.
type DamagedError = codec.DamagedError

// BackupInfo describes an archive.
type BackupInfo struct {
	Group   string          `json:"group"`
	GroupID engine.UUID     `json:"group_id"`
	Taken   time.Time       `json:"taken"`
	Members []engine.Member `json:"members"`
	service.SnapshotReport
}

// readArchive checks a backup to its end, and returns its payload's hash. Meanwhile it copies the payload to one
// writer, and the machine's own bytes to the other.
func readArchive(r io.Reader, payload, state io.Writer) (_ BackupInfo, hash [32]byte, err error) {
	var meta backupMeta
	head := &prefix{most: 4 << 10}
	t := tar.NewReader(io.TeeReader(r, head))
	metaJSON, err := archiveFile(t, metaFile, metaBytesMax)
	if err != nil {
		if what, ours := DescribeFile(head.bytes); what != "" && !ours {
			err = engine.ErrInvalid.Because("this file is %s", what)
		}
		return meta.BackupInfo, hash, err
	}
	if err := json.Unmarshal(metaJSON, &meta); err != nil {
		return meta.BackupInfo, hash, codec.Damaged("%s of the backup (%v)", metaFile, err)
	}
	if meta.Format != backupFormat {
		return meta.BackupInfo, hash, engine.ErrInvalid.Because("backup of format %d; this version reads format %d", meta.Format, backupFormat)
	}
	if h, err := t.Next(); err != nil || h.Name != payloadFile {
		return meta.BackupInfo, hash, codec.Damaged("the backup has no %s where it should", payloadFile)
	}
	sum := sha256.New()
	if err := checkPayload(io.TeeReader(t, io.MultiWriter(payload, sum)), state); err != nil {
		return meta.BackupInfo, hash, err
	}
	copy(hash[:], sum.Sum(nil))
	sums, err := archiveFile(t, sumsFile, metaBytesMax)
	if err != nil {
		return meta.BackupInfo, hash, err
	}
	if want := fmt.Sprintf("%x  %s\n%x  %s\n", sha256.Sum256(metaJSON), metaFile, hash, payloadFile); want != string(sums) {
		return meta.BackupInfo, hash, codec.Damaged("the backup's checksums do not match")
	}
	return meta.BackupInfo, hash, nil
}

// checkPayload reads a payload to its end, and copies the machine's own bytes to a writer.
func checkPayload(r io.Reader, state io.Writer) error {
	p, err := openPayload(r)
	if err != nil {
		return err
	}
	defer p.Close()
	if _, err := io.Copy(state, p); err != nil {
		return err
	}
	if n, err := io.Copy(io.Discard, p.chunks.r); err != nil {
		return readFault(err)
	} else if n > 0 {
		return codec.Damaged("bytes after the end of the snapshot")
	}
	return nil
}

func archiveFile(t *tar.Reader, name string, most int64) ([]byte, error) {
	h, err := t.Next()
	if err != nil {
		return nil, codec.Damaged("not a backup, or cut short before its %s (%v)", name, err)
	}
	if h.Name != name || h.Size > most {
		return nil, codec.Damaged("not a backup: %q where %s was expected", h.Name, name)
	}
	b, err := io.ReadAll(t)
	if err != nil {
		return nil, codec.Damaged("the backup is cut short in its %s (%v)", name, err)
	}
	return b, nil
}
