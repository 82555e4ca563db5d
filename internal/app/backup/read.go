package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Reasons why a backup cannot be read.
var (
	ErrCutOff   = errors.New("the backup is cut off: its end is missing")
	ErrDamaged  = errors.New("the backup is damaged")
	ErrNoKey    = errors.New("the backup is encrypted: name the file with its private key, --identity key.txt")
	ErrWrongKey = errors.New("the backup is encrypted for another key than the given one")
)

// jsonBytesMax limits the size of backup.json, result.json and SHA256SUMS. It is enough for 4096
// groups with 64 KiB of options each.
const jsonBytesMax = 256 << 20

// headBytes is how much of a file replica.DescribeFile needs.
const headBytes = 4 << 10

// Read reads and checks a whole backup, encrypted or not. It passes the archive of each group to
// f. The function f need not read the whole archive. If f returns an error, Read fails at once.
// If f is nil, Read only checks the backup.
func Read(r io.Reader, keys []age.Identity, f func(g service.GroupInfo, archive io.Reader) error) (*Summary, error) {
	return readWith(r, keys, f, nil)
}

// readWith is Read, and also keeps the programs, unless their place is nil.
func readWith(r io.Reader, keys []age.Identity, f func(service.GroupInfo, io.Reader) error, programs *savedPrograms) (*Summary, error) {
	src := &source{r: r}
	plain, err := decrypt(src, keys)
	if err != nil {
		return nil, src.explain(err)
	}
	b := &reader{source: src, programs: programs, plain: bufio.NewReaderSize(plain, headBytes), sums: &strings.Builder{}}
	b.tar = tar.NewReader(b.plain)
	if err := b.read(f); err != nil {
		return nil, err
	}
	return &b.Summary, nil
}

// Inspect checks a whole backup like Read. It also returns the id of the backup's cluster, or "" if
// this release cannot read the archive of the system group.
func Inspect(r io.Reader, keys []age.Identity) (sum *Summary, cluster string, err error) {
	sum, err = Read(r, keys, func(g service.GroupInfo, archive io.Reader) error {
		if !g.System {
			return nil
		}
		if id, at := identify(archive); at > 0 {
			cluster = id.String()
		}
		return nil
	})
	return sum, cluster, err
}

// source reads a backup, and remembers the error that ended the reading. The method "explain"
// uses this error to tell a truncated backup from a damaged one.
type source struct {
	r   io.Reader
	err error
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err != nil {
		s.err = err
	}
	return n, err
}

// explain turns an error about the bytes of a backup into one that users understand.
func (s *source) explain(err error) error {
	switch {
	case err == nil, errors.Is(err, ErrNoKey), errors.Is(err, ErrWrongKey), errors.Is(err, ErrDamaged), errors.Is(err, ErrCutOff):
		return err
	case s.err != nil && !errors.Is(s.err, io.EOF):
		return fmt.Errorf("read the backup: %w", s.err)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return ErrCutOff
	case s.err != nil: // a truncated encrypted block looks like a damaged one
		return fmt.Errorf("%w, or damaged there (%w)", ErrCutOff, err)
	}
	return fmt.Errorf("%w (%w)", ErrDamaged, err)
}

type reader struct {
	*source
	Summary
	plain    *bufio.Reader
	tar      *tar.Reader
	sums     *strings.Builder
	programs *savedPrograms // may be nil
}

func (b *reader) read(f func(service.GroupInfo, io.Reader) error) error {
	head, _ := b.plain.Peek(headBytes) // the next read reports the error again
	what, _ := replica.DescribeFile(head)
	h, err := b.tar.Next()
	switch ours := err == nil && h.Name == contentsFile; {
	case !ours && what != "":
		return errors.New("this file is " + what)
	case !ours && (err == nil || errors.Is(err, tar.ErrHeader)):
		return errors.New("this is not a backup of Diarchy, or its start is damaged")
	}
	if err != nil {
		return b.explain(err)
	}
	if err := b.readJSON(h, &b.Contents); err != nil {
		return err
	}
	if b.Format != format && b.Format != formatPrograms {
		return fmt.Errorf("the backup has format %d, and this release reads formats up to %d: use the release %s that wrote it, or a later one", b.Format, formatPrograms, b.Release)
	}
	groups := map[string]service.GroupInfo{}
	for _, g := range b.Contents.Groups {
		groups[groupPrefix+g.Name+groupSuffix] = g
	}
	for {
		if h, err = b.tar.Next(); err != nil {
			return b.explain(err)
		}
		if h.Name == resultFile {
			return b.readEnd(h)
		}
		g, ok := groups[h.Name]
		use := f
		if rest, isProgram := strings.CutPrefix(h.Name, programPrefix); isProgram {
			group, build, _ := strings.Cut(rest, "/")
			g, ok = groups[groupPrefix+group+groupSuffix]
			ok = ok && service.IsDeployed(g.Machine)
			g.Machine, use = service.DeployedPrefix+build, b.keepProgram
			groups[groupPrefix+group+groupSuffix] = g
		}
		if !ok {
			return fmt.Errorf("%w: it has a file %q that does not belong there", ErrDamaged, h.Name)
		}
		if err := b.readGroup(h, g, use); err != nil {
			return err
		}
	}
}

func (b *reader) keepProgram(g service.GroupInfo, bundle io.Reader) error {
	if b.programs == nil {
		return nil
	}
	return b.programs.add(g.Name, g.Machine, bundle)
}

func (b *reader) readGroup(h *tar.Header, g service.GroupInfo, f func(service.GroupInfo, io.Reader) error) error {
	sum := sha256.New()
	archive := &memberReader{r: io.TeeReader(b.tar, sum)}
	if f != nil {
		if err := f(g, archive); err != nil {
			if archive.err != nil {
				return b.explain(archive.err)
			}
			return err
		}
	}
	if _, err := io.Copy(io.Discard, archive); err != nil {
		return b.explain(err)
	}
	b.sums.WriteString(sumLine(sum.Sum(nil), h.Name))
	return nil
}

// memberReader reads one group's archive, for the function that the caller has passed to Read.
// If the backup cannot be read, that function may return a less exact error. So memberReader
// remembers the original error.
type memberReader struct {
	r   io.Reader
	err error
}

func (m *memberReader) Read(p []byte) (int, error) {
	n, err := m.r.Read(p)
	if err != nil && err != io.EOF {
		m.err = err
	}
	return n, err
}

func (b *reader) readJSON(h *tar.Header, into any) error {
	text, err := b.readSmall(h)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%w: %s (%w)", ErrDamaged, h.Name, err)
	}
	sum := sha256.Sum256(text)
	b.sums.WriteString(sumLine(sum[:], h.Name))
	return nil
}

func (b *reader) readSmall(h *tar.Header) ([]byte, error) {
	if h.Size > jsonBytesMax {
		return nil, fmt.Errorf("%w: %s has %d bytes", ErrDamaged, h.Name, h.Size)
	}
	var text bytes.Buffer // grows as bytes arrive, so a wrong size in the file's header costs no memory
	_, err := io.Copy(&text, b.tar)
	return text.Bytes(), b.explain(err)
}

// readEnd reads the last two files, and compares the checksums.
func (b *reader) readEnd(h *tar.Header) error {
	if err := b.readJSON(h, &b.Result); err != nil {
		return err
	}
	h, err := b.tar.Next()
	if err != nil {
		return b.explain(err)
	}
	sums, err := b.readSmall(h)
	if err != nil {
		return err
	}
	if h.Name != sumsFile || string(sums) != b.sums.String() {
		return fmt.Errorf("%w: its checksums do not match", ErrDamaged)
	}
	_, err = b.tar.Next()
	if err == nil {
		return fmt.Errorf("%w: it has files after its end", ErrDamaged)
	}
	if !errors.Is(err, io.EOF) {
		return b.explain(err)
	}
	// Read to the very end: the end of an encrypted file shows whether the file is complete.
	n, err := io.Copy(io.Discard, b.plain)
	if err == nil && (n > 0 || len(b.Saved) != len(b.Contents.Groups)) {
		return fmt.Errorf("%w: its parts do not belong together", ErrDamaged)
	}
	return b.explain(err)
}
