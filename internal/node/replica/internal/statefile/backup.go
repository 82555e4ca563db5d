package statefile

import (
	"archive/tar"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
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
	// paddingBytesMax is how much is read after the archive's last file.
	paddingBytesMax = 1 << 20
)

// BackupInfo describes an archive.
type BackupInfo struct {
	Group   string          `json:"group"`
	GroupID engine.UUID     `json:"group_id"`
	Taken   time.Time       `json:"taken"`
	Members []engine.Member `json:"members"`
	service.SnapshotReport
	// Played is set only by service.Service.Play.
	Played *service.PlayReport `json:"played,omitempty"`
	// Consumers is set only by replica.InspectBackup, from the payload. The state includes the effects of each one's
	// events through Newest, and of no later one.
	Consumers []service.ConsumerStatus `json:"consumers,omitempty"`
}

// WriteBackup writes a backup. The payload must have info.Bytes bytes, and the given SHA-256.
func WriteBackup(w io.Writer, info BackupInfo, payload io.Reader, payloadSum []byte) error {
	meta, err := json.MarshalIndent(backupMeta{backupFormat, info}, "", "  ")
	if err != nil {
		return err
	}
	sums := checksums(meta, payloadSum)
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
		put(payloadFile, info.Bytes, payload),
		put(sumsFile, int64(len(sums)), strings.NewReader(sums)),
	); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return t.Close()
}

func checksums(meta, payloadSum []byte) string {
	return fmt.Sprintf("%x  %s\n%x  %s\n", sha256.Sum256(meta), metaFile, payloadSum, payloadFile)
}

// ReadBackup checks a backup to its end, and returns its payload's hash. Meanwhile it copies the payload to one
// writer, and the machine's own bytes to the other.
func ReadBackup(r io.Reader, payload, state io.Writer) (_ BackupInfo, hash [32]byte, err error) {
	info, _, hash, err := readBackup(r, payload, state)
	return info, hash, err
}

// InspectBackup is like ReadHead, but checks the backup to its end.
func InspectBackup(r io.Reader) (BackupInfo, Info, error) {
	info, head, _, err := readBackup(r, io.Discard, io.Discard)
	return info, head, err
}

func readBackup(r io.Reader, payload, state io.Writer) (_ BackupInfo, head Info, hash [32]byte, err error) {
	t, meta, metaJSON, err := openBackup(r)
	if err != nil {
		return meta.BackupInfo, head, hash, err
	}
	sum := sha256.New()
	if head, err = checkPayload(io.TeeReader(t, io.MultiWriter(payload, sum)), state); err != nil {
		return meta.BackupInfo, head, hash, err
	}
	copy(hash[:], sum.Sum(nil))
	sums, err := archiveFile(t, sumsFile, metaBytesMax)
	if err != nil {
		return meta.BackupInfo, head, hash, err
	}
	if checksums(metaJSON, hash[:]) != string(sums) {
		return meta.BackupInfo, head, hash, codec.Damaged("the backup's checksums do not match")
	}
	// A sender may give up after its last byte. It then takes the backup as not delivered.
	_, err = io.Copy(io.Discard, io.LimitReader(r, paddingBytesMax))
	if err != nil {
		return meta.BackupInfo, head, hash, err
	}
	return meta.BackupInfo, head, hash, nil
}

// openBackup reads up to the payload.
func openBackup(r io.Reader) (t *tar.Reader, meta backupMeta, metaJSON []byte, err error) {
	head := &prefix{most: 4 << 10}
	t = tar.NewReader(io.TeeReader(r, head))
	metaJSON, err = archiveFile(t, metaFile, metaBytesMax)
	if err != nil {
		if what, ours := Describe(head.bytes); what != "" && !ours {
			err = engine.ErrInvalid.Because("this file is %s", what)
		}
		return nil, meta, nil, err
	}
	if err := json.Unmarshal(metaJSON, &meta); err != nil {
		return nil, meta, nil, codec.Damaged("%s of the backup (%v)", metaFile, err)
	}
	if meta.Format != backupFormat {
		return nil, meta, nil, engine.ErrInvalid.Because("backup of format %d; this version reads format %d", meta.Format, backupFormat)
	}
	if h, err := t.Next(); err != nil || h.Name != payloadFile {
		return nil, meta, nil, codec.Damaged("the backup has no %s where it should", payloadFile)
	}
	return t, meta, metaJSON, nil
}

// ReadMeta returns the description of a backup. It does not check the rest.
func ReadMeta(r io.Reader) (BackupInfo, error) {
	_, meta, _, err := openBackup(r)
	return meta.BackupInfo, err
}

// ReadHead returns the descriptions of a backup and of its payload. It does not check the rest.
func ReadHead(r io.Reader) (BackupInfo, Info, error) {
	t, meta, _, err := openBackup(r)
	if err != nil {
		return BackupInfo{}, Info{}, err
	}
	p, err := OpenPayload(t)
	if err != nil {
		return BackupInfo{}, Info{}, err
	}
	defer p.Close()
	return meta.BackupInfo, p.Info, nil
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

// Describe says which of Diarchy's archives a file is, and which commands take it. It returns ""
// for any other file. The argument is the start of the file; 4 KiB are enough. A command that
// cannot use a file shows this text, so that nobody takes a good backup for a damaged one.
func Describe(head []byte) (what string, isGroupBackup bool) {
	first := "" // the name of the archive's first file
	if h, err := tar.NewReader(bytes.NewReader(head)).Next(); err == nil {
		first = h.Name
	}
	switch {
	case first == metaFile:
		return "a backup of one group: 'diarchy group snapshot inspect' and 'diarchy group snapshot restore' take it", true
	case first == "backup.json":
		return "a backup of a cluster: 'diarchy backup inspect' and 'diarchy backup restore' take it, and --group restores one of its groups", false
	case strings.HasPrefix(first, "group.json"), strings.HasPrefix(first, "replica/"):
		return "a replica's directory that 'diarchy group recover' has set aside, and no command restores it: unpack it with tar, and 'diarchy journal inspect' reads its journal", false
	case bytes.HasPrefix(head, []byte(exportMagic)):
		return "an export of a group: 'diarchy plugin replay' takes it, and its --save-backup makes a backup", false
	case bytes.HasPrefix(head, []byte("age-encryption.org/")):
		return "encrypted with age: 'diarchy backup inspect' and 'diarchy backup restore' take a cluster's backup with --identity, and 'age --decrypt' opens any other", false
	case bytes.HasPrefix(head, []byte("\x1f\x8b\x08")):
		return "compressed with gzip, like a bundle of 'diarchy debug': if it is a backup, unpack it with gunzip first", false
	}
	return "", false
}

// ReadState is ReadBackup for a caller that wants the machine's own bytes in memory. It returns at most bytesMax of
// them, and whether there are more.
func ReadState(r io.Reader, bytesMax int) (_ BackupInfo, state []byte, more bool, err error) {
	p := &prefix{most: bytesMax}
	info, _, err := ReadBackup(r, io.Discard, p)
	return info, p.bytes, p.cut, err
}
