package signed

import (
	"crypto/sha256"
	"io"
	"slices"

	"golang.org/x/crypto/ssh"
)

// A Token stands in for a security key.
type Token struct {
	// Inner is a key of Ed25519, or of ECDSA on P-256.
	Inner   ssh.Signer
	Touched bool
}

const application = "ssh:diarchy"

// PublicKey implements ssh.Signer.
func (t Token) PublicKey() ssh.PublicKey {
	var key struct {
		Type string
		Rest []byte `ssh:"rest"`
	}
	if err := ssh.Unmarshal(t.Inner.PublicKey().Marshal(), &key); err != nil {
		panic(err)
	}
	key.Type = "sk-" + key.Type + "@openssh.com"
	return must(ssh.ParsePublicKey(append(ssh.Marshal(key), ssh.Marshal(struct{ Application string }{application})...)))
}

// Sign implements ssh.Signer.
func (t Token) Sign(rand io.Reader, data []byte) (*ssh.Signature, error) {
	flagsAndCounter := []byte{0, 0, 0, 0, 7}
	if t.Touched {
		flagsAndCounter[0] = 1
	}
	app, message := sha256.Sum256([]byte(application)), sha256.Sum256(data)
	sig, err := t.Inner.Sign(rand, slices.Concat(app[:], flagsAndCounter, message[:]))
	if err != nil {
		return nil, err
	}
	return &ssh.Signature{Format: t.PublicKey().Type(), Blob: sig.Blob, Rest: flagsAndCounter}, nil
}
