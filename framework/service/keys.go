package service

import (
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
)

// KeyBytesMax is the size of the longest idempotency key.
const KeyBytesMax = 255

// KeysLimitMax is the highest Limits.Keys.
const KeysLimitMax = 10_000_000

// KeysWarnPercent is how much of its share of the keys an owner can use before that is a problem.
const KeysWarnPercent = 80

// An IdempotencyKey lets a group execute a command once, whichever process repeats it within Limits.KeyRetention.
// A repeat gets the first result, with Receipt.Duplicate. Another command with the same key gets ErrKeyReused,
// whose Index is the number of the first.
type IdempotencyKey struct {
	// Name is empty for a command without a key. Double quotes around it are no part of the key.
	Name string
	// Owner is who sends the command. Each owner has its own keys, also the owner 0.
	Owner Owner
}

// Validate returns ErrInvalid for a name that is empty or too long.
func (k IdempotencyKey) Validate() error {
	if len(k.Name) == 0 || len(k.Name) > KeyBytesMax {
		return engine.ErrInvalid.Because("an idempotency key must have 1 to %d bytes, and this one has %d; nothing was done", KeyBytesMax, len(k.Name))
	}
	return nil
}

// Unquoted returns the key without the double quotes around its name, which the IETF's draft of the HTTP header asks for.
// As there, \" and \\ within them are one character each. It returns any other key as it is.
func (k IdempotencyKey) Unquoted() IdempotencyKey {
	if n := len(k.Name); n > 2 && k.Name[0] == '"' && k.Name[n-1] == '"' {
		k.Name = keyEscapes.Replace(k.Name[1 : n-1])
	}
	return k
}

var keyEscapes = strings.NewReplacer(`\"`, `"`, `\\`, `\`)
