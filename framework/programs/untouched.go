package programs

import (
	"crypto/sha256"
	"slices"

	"golang.org/x/crypto/ssh"
)

// userPresent is the flag with which a security key says that somebody has touched it.
const userPresent = 0x01

// An untouchedKey verifies a signature that a security key has made without a touch, as one on a build server does.
// 'ssh-keygen -Y verify' accepts that, and package ssh only for a login. PROTOCOL.u2f of OpenSSH has the formats.
type untouchedKey struct{ ssh.PublicKey }

// isUntouched reports whether a signature needs an untouchedKey.
func isUntouched(key ssh.PublicKey, sig *ssh.Signature) bool {
	isSecurityKey := key.Type() == ssh.KeyAlgoSKED25519 || key.Type() == ssh.KeyAlgoSKECDSA256
	const flagsAndCounter = 5
	return isSecurityKey && sig.Format == key.Type() && len(sig.Rest) == flagsAndCounter && sig.Rest[0]&userPresent == 0
}

// Verify uses the ordinary key inside the security key, which has signed the data together with flags and a counter.
func (k untouchedKey) Verify(data []byte, sig *ssh.Signature) error {
	inner, err := ssh.NewPublicKey(k.PublicKey.(ssh.CryptoPublicKey).CryptoPublicKey())
	if err != nil {
		return err
	}
	// The security key is encoded like the inner one, under a longer name and with its application at the end.
	applicationAt := len(inner.Marshal()) + len(k.Type()) - len(inner.Type())
	var rest struct{ Application []byte }
	if err := ssh.Unmarshal(k.Marshal()[applicationAt:], &rest); err != nil {
		return err
	}
	application, message := sha256.Sum256(rest.Application), sha256.Sum256(data)
	return inner.Verify(slices.Concat(application[:], sig.Rest, message[:]), &ssh.Signature{Format: inner.Type(), Blob: sig.Blob})
}
