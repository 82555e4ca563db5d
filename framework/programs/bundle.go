package programs

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"
)

// Namespace is that of the signatures, as in 'ssh-keygen -Y sign -n'. No signature for another purpose counts.
const Namespace = "diarchy-program"

// headBytesMax has room for the signature of the largest RSA key.
const headBytesMax = 16 << 10

// A Head is a build with a valid signature, by any key. Only [Sign] and [Read] make one.
type Head struct {
	Build
	// Signature is armored, as ssh-keygen writes it.
	Signature string `json:"signature"`
	key       ssh.PublicKey
	untouched bool
}

// Sign signs a build.
func Sign(b Build, key ssh.Signer) (Head, error) {
	if err := b.Check(); err != nil {
		return Head{}, err
	}
	sig, err := sshsig.Sign(bytes.NewReader(b.Statement()), key, sshsig.HashSHA512, Namespace)
	if err != nil {
		return Head{}, fmt.Errorf("sign %s: %w", b.Machine(), err)
	}
	return Head{Build: b, Signature: string(sshsig.Armor(sig)), key: key.PublicKey()}, nil
}

// Key returns the fingerprint of the key that has signed, as 'ssh-keygen -l' prints it.
func (h Head) Key() string { return ssh.FingerprintSHA256(h.key) }

// IsUntouched reports whether [Read] has found the signature of a security key that nobody has touched.
func (h Head) IsUntouched() bool { return h.untouched }

func (h *Head) verify() error {
	if err := h.Check(); err != nil {
		return err
	}
	if h.Signature == "" {
		return engine.ErrInvalid.Because("%s is not signed", h.Machine())
	}
	sig, err := sshsig.Unarmor([]byte(h.Signature))
	if err == nil {
		key := sig.PublicKey
		if h.untouched = isUntouched(key, sig.Signature); h.untouched {
			key = untouchedKey{key}
		}
		err = sshsig.Verify(bytes.NewReader(h.Statement()), sig, key, sig.HashAlgorithm, Namespace)
	}
	if err != nil {
		return engine.ErrInvalid.Because("the signature is not one of %s: %.200s", h.Machine(), err)
	}
	h.key = sig.PublicKey
	return nil
}

// A Bundle is a head, and the files behind it, which are not checked yet.
type Bundle struct {
	Head
	Content io.Reader
}

// Read reads and verifies the head of a bundle. Whether its key is allowed is for [Signers] to say.
func Read(r io.Reader) (Bundle, error) {
	rest := bufio.NewReaderSize(r, headBytesMax)
	line, err := rest.ReadSlice('\n')
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull) {
		return Bundle{}, err
	}
	b := Bundle{Content: rest}
	if err == nil {
		err = json.Unmarshal(line, &b.Head)
	}
	if err != nil {
		return Bundle{}, engine.ErrInvalid.Because("a program begins with one line of JSON, of up to %d bytes: %.200s", headBytesMax, err)
	}
	return b, b.verify()
}

// ReadMachine is Read for the bundle of a certain machine. Nothing else ties a sender's bytes to the name that was asked for.
func ReadMachine(r io.Reader, machine string) (Bundle, error) {
	b, err := Read(r)
	if err == nil && b.Machine() != machine {
		err = engine.ErrInvalid.Because("found %s in place of %.200s", b.Machine(), machine)
	}
	return b, err
}

// ErrDamaged matches the error for files that are not those which were signed.
var ErrDamaged = errors.New("is not what was signed")

// WriteTo writes the whole bundle, and checks the files on their way. After an error, w may have wrong bytes.
func (b Bundle) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(b.line())
	written := int64(n)
	for i := 0; err == nil && i < len(b.Files); i++ {
		var more int64
		more, err = b.copyFile(w, b.Files[i])
		written += more
	}
	return written, err
}

// Extract writes the file for a system, and checks it on its way. After an error, w may have wrong bytes.
func (b Bundle) Extract(w io.Writer, system string) error {
	f, offset, err := b.FileFor(system)
	if err == nil {
		_, err = io.Copy(io.Discard, io.LimitReader(b.Content, offset))
	}
	if err == nil {
		_, err = b.copyFile(w, f)
	}
	return err
}

func (b Bundle) copyFile(w io.Writer, f File) (int64, error) {
	sum := sha256.New()
	n, err := io.Copy(io.MultiWriter(w, sum), io.LimitReader(b.Content, f.Bytes))
	switch {
	case err != nil:
	case n < f.Bytes:
		err = fmt.Errorf("%s %w: it is cut off after %d of %d bytes", b.Machine(), ErrDamaged, n, f.Bytes)
	case hex.EncodeToString(sum.Sum(nil)) != f.SHA256:
		err = fmt.Errorf("%s %w: its SHA-256 is %x, not %s", b.Machine(), ErrDamaged, sum.Sum(nil), f.SHA256)
	}
	return n, err
}

// Reader returns what WriteTo writes, without checking the files.
func (b Bundle) Reader() io.Reader { return io.MultiReader(bytes.NewReader(b.line()), b.Content) }

func (h Head) line() []byte {
	line, _ := json.Marshal(h) // no field can fail
	return append(line, '\n')
}
