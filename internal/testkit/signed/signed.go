// Package signed makes keys and bundles for tests of deployed programs.
package signed

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"io"

	"github.com/diarchy/diarchy/framework/programs"
	"golang.org/x/crypto/ssh"
)

// A Key is a signer. Equal names stand for equal keys.
type Key string

// Signer returns the private key.
func (k Key) Signer() ssh.Signer {
	seed := sha256.Sum256([]byte(k))
	return must(ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed[:])))
}

// Line returns the line of a file of signers that allows the key for some names.
func (k Key) Line(names string) string {
	return names + " " + string(ssh.MarshalAuthorizedKey(k.Signer().PublicKey()))
}

// Allowed returns signers that have only that line.
func (k Key) Allowed(names string) programs.Signers {
	return must(programs.ParseSigners(k.Line(names)))
}

// Bundle returns a native program for this system, and its machine's name.
func (k Key) Bundle(name, version, content string) (bundle []byte, machine string) {
	return BundleBy(k.Signer(), name, version, content)
}

// BundleBy is [Key.Bundle] for any signer.
func BundleBy(key ssh.Signer, name, version, content string) (bundle []byte, machine string) {
	b := programs.Build{Name: name, Version: version, Language: programs.Native, Files: []programs.File{programs.FileOf(programs.ThisSystem, []byte(content))}}
	head := must(programs.Sign(b, key))
	return must(io.ReadAll(programs.Bundle{Head: head, Content: bytes.NewBufferString(content)}.Reader())), b.Machine()
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
