package backup

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

// Identity is a private key.
type Identity = age.Identity

// ageMagic begins every encrypted file.
const ageMagic = "age-encryption.org/"

// ParseRecipients reads public keys ("age1…"), as age-keygen prints them.
func ParseRecipients(keys []string) ([]age.Recipient, error) {
	var out []age.Recipient
	for _, k := range keys {
		r, err := age.ParseRecipients(strings.NewReader(textfile.TrimLines(k)))
		if err != nil || len(r) != 1 {
			var secrets display.Secrets
			secrets.Add(k)
			return nil, fmt.Errorf("%q: expected the public key that age-keygen prints, age1…", secrets.Hide(k))
		}
		out = append(out, r...)
	}
	return out, nil
}

// CheckRecipients returns an error if one backup cannot be encrypted for all of the keys.
func CheckRecipients(to []age.Recipient) error {
	_, err := encrypt(io.Discard, to)
	return err
}

// ReadIdentities reads the private keys in a file that age-keygen has written.
func ReadIdentities(path string) ([]age.Identity, error) {
	text, err := textfile.Read(path, 1<<20)
	if err != nil {
		return nil, fmt.Errorf("read the key: %w", err)
	}
	ids, err := age.ParseIdentities(strings.NewReader(textfile.TrimLines(text)))
	if err != nil { // the error's text could contain a part of the key
		return nil, fmt.Errorf("%s: expected the file that age-keygen has written, with a line AGE-SECRET-KEY-…", path)
	}
	return ids, nil
}

// encrypt returns a writer that encrypts for the recipients. Without recipients it only
// copies. Close does not close w.
func encrypt(w io.Writer, to []age.Recipient) (io.WriteCloser, error) {
	if len(to) == 0 {
		return plainWriter{w}, nil
	}
	out, err := age.Encrypt(w, to...)
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return out, nil
}

type plainWriter struct{ io.Writer }

func (plainWriter) Close() error { return nil }

// decrypt returns the plain bytes of a backup, whether it is encrypted or not.
func decrypt(r io.Reader, keys []age.Identity) (io.Reader, error) {
	b := bufio.NewReaderSize(r, 64<<10)
	if head, _ := b.Peek(len(ageMagic)); !bytes.Equal(head, []byte(ageMagic)) {
		return b, nil // the reader reports the error of Peek again
	}
	if len(keys) == 0 {
		return nil, ErrNoKey
	}
	plain, err := age.Decrypt(b, keys...)
	if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
		return nil, ErrWrongKey
	}
	return plain, err
}

// IsEncrypted reports whether the newest backup in a store is encrypted. It returns false if that cannot be read, as with
// keys that may only write.
func IsEncrypted(ctx context.Context, s Store) bool {
	files, err := s.List(ctx)
	if err != nil || len(files) == 0 {
		return false
	}
	f, err := s.Open(ctx, files[len(files)-1].Name)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = decrypt(f, nil)
	return errors.Is(err, ErrNoKey)
}
