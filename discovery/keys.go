package discovery

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// Keygen returns a new gossip key, 32 random bytes in base64.
func Keygen() string {
	var k [32]byte
	_, _ = rand.Read(k[:]) // never fails: on error crypto/rand crashes the program
	return base64.StdEncoding.EncodeToString(k[:])
}

// ParseKey decodes a gossip key from base64. Its errors never contain the key.
func ParseKey(s string) ([]byte, error) {
	k, err := base64.StdEncoding.DecodeString(strings.TrimSpace(s))
	if err != nil {
		return nil, invalid("not base64: expected a gossip key as printed by 'diarchy keygen'")
	}
	if err := checkKey(k); err != nil {
		return nil, invalid("%v", err)
	}
	return k, nil
}

func checkKey(k []byte) error {
	if n := len(k); n != 16 && n != 24 && n != 32 {
		return fmt.Errorf("%d bytes: a gossip key has 16, 24 or 32 ('diarchy keygen' makes one)", n)
	}
	return nil
}

// Plain stands for "no encryption" among the keys of a file. A node with Plain and a key in
// its file takes part in gossip both with and without encryption.
const Plain = "plain"

// keyFileBytesMax is far more than any real key file needs.
const keyFileBytesMax = 64 << 10

// LoadKeys reads the gossip keys from the setting "encrypt" (one key) or "encrypt_file" (one
// key a line; '#' starts a comment). The line "plain" becomes an empty key: see
// [Config.Keys]. If neither is set, there are no keys.
func LoadKeys(encrypt, encryptFile string) ([][]byte, error) {
	switch {
	case encrypt != "" && encryptFile != "":
		return nil, invalid("encrypt and encrypt_file are both set: keep one of them")
	case encrypt != "":
		k, err := ParseKey(encrypt)
		if err != nil {
			return nil, fmt.Errorf("encrypt: %w", err)
		}
		return [][]byte{k}, nil
	case encryptFile == "":
		return nil, nil
	}
	text, err := textfile.Read(encryptFile, keyFileBytesMax)
	if err != nil {
		return nil, fmt.Errorf("encrypt_file: %w", err)
	}
	var keys [][]byte
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		switch strings.TrimSpace(line) {
		case "":
			continue
		case Plain:
			keys = append(keys, nil)
			continue
		}
		k, err := ParseKey(line)
		if err != nil {
			return nil, fmt.Errorf("encrypt_file %s, line %d: %w", encryptFile, i+1, err)
		}
		keys = append(keys, k)
	}
	if len(keys) == 0 {
		return nil, invalid("encrypt_file %s contains no key: create one with 'diarchy keygen > FILE'", encryptFile)
	}
	return keys, nil
}

// HasKey reports whether a result of [LoadKeys] has more than [Plain].
func HasKey(keys [][]byte) bool {
	return slices.ContainsFunc(keys, func(key []byte) bool { return len(key) > 0 })
}

// keyFile is the file that a pool's keys come from.
type keyFile struct {
	mu      sync.Mutex
	path    string // "" if the keys do not come from a file
	problem string // the last logged reason why the file cannot be used
}

// SetKeyFile replaces the pool's keys by those in another file. The pool also follows later
// changes of this file, as it does for [Config.KeyFile]. The path "" ends encryption, but see
// [Config.KeepsKey]. On error nothing changes.
func (p *Pool) SetKeyFile(path string) error {
	f := &p.keyFile
	f.mu.Lock()
	defer f.mu.Unlock()
	ring, err := p.readKeys(path)
	if err != nil {
		return err
	}
	f.path, f.problem = path, ""
	p.useKeys(ring)
	return nil
}

func (p *Pool) readKeys(path string) (*keyring, error) {
	keys, err := LoadKeys("", path)
	if err != nil {
		return nil, err
	}
	if p.cfg.KeepsKey && !HasKey(keys) {
		return nil, invalid("no key is left, and this node must have one: to turn encryption off, restart it with insecure = true")
	}
	return newKeyring(p.cfg.Label, keys)
}

// followKeys reads the file again. If it cannot be used, the previous keys stay.
func (p *Pool) followKeys() {
	f := &p.keyFile
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.path == "" {
		return
	}
	ring, err := p.readKeys(f.path)
	if err == nil {
		f.problem = ""
		p.useKeys(ring)
	} else if f.problem != err.Error() {
		f.problem = err.Error()
		p.log.Warn("the changed gossip keys cannot be used; keeping the previous ones", "err", err)
	}
}

func (p *Pool) useKeys(ring *keyring) {
	if old := p.transport.ring.Swap(ring); !slices.Equal(old.names(), ring.names()) {
		p.log.Info("the gossip keys have changed", "were", old.names(), "are", ring.names())
	}
}

// Keys returns the names (see [KeyName]) of the gossip keys that this node uses.
func (p *Pool) Keys() []string { return p.transport.ring.Load().names() }
