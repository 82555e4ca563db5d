package programs

import (
	"crypto/rsa"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"golang.org/x/crypto/ssh"
)

// Signers say which keys may sign programs of which names. Nil allows none.
type Signers []signer

type signer struct {
	names patterns
	key   string // its fingerprint
}

// Check returns an error unless the head's key may sign its name.
func (s Signers) Check(h Head) error { return s.CheckKey(h.Key(), h.Name) }

// CheckKey returns an error unless the key with a fingerprint may sign a name.
func (s Signers) CheckKey(key, name string) error {
	if !slices.ContainsFunc(s, func(s signer) bool { return s.key == key && s.names.match(name) }) {
		return engine.ErrDenied.Because("the file of signers does not allow the key %s for the name %s", key, name)
	}
	return nil
}

// ReadSigners reads a file in ssh-keygen's format allowed_signers.
func ReadSigners(file string) (Signers, error) {
	text, err := textfile.Read(file, 1<<20)
	if err != nil {
		return nil, err
	}
	s, err := ParseSigners(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return s, nil
}

// ParseSigners is ReadSigners for a text. One wrong line makes all of it wrong.
func ParseSigners(text string) (all Signers, _ error) {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		s, err := parseSigner(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		all = append(all, s...)
	}
	return all, nil
}

var errSignerForm = errors.New("expected the names of programs and then a public key, such as: orders ssh-ed25519 AAAA…")

// parseSigner returns nothing for a key that is limited to other namespaces.
func parseSigner(line string) (Signers, error) {
	end := strings.IndexAny(line, " \t")
	if end < 0 {
		return nil, errSignerForm
	}
	key, _, options, _, err := ssh.ParseAuthorizedKey([]byte(line[end:]))
	if err != nil {
		return nil, errSignerForm
	}
	names, err := parsePatterns(line[:end])
	if err != nil {
		return nil, err
	}
	if err := checkKey(key); err != nil {
		return nil, err
	}
	ours := true
	for _, option := range options {
		name, value, _ := strings.Cut(option, "=")
		if !strings.EqualFold(name, "namespaces") {
			return nil, fmt.Errorf("%.40q is not heeded: the only option is namespaces, and several names are joined by commas without spaces", name)
		}
		namespaces, err := parsePatterns(value)
		if err != nil {
			return nil, err
		}
		ours = ours && namespaces.match(Namespace)
	}
	if !ours {
		return nil, nil
	}
	return Signers{{names, ssh.FingerprintSHA256(key)}}, nil
}

func checkKey(key ssh.PublicKey) error {
	if _, is := key.(*ssh.Certificate); is {
		return errors.New("certificates are not heeded: expected the key itself")
	}
	weak := key.Type() == "ssh-dss"
	if plain, ok := key.(ssh.CryptoPublicKey); ok {
		if k, ok := plain.CryptoPublicKey().(*rsa.PublicKey); ok {
			weak = k.N.BitLen() < 2048
		}
	}
	if weak {
		return errors.New("the key is too weak: make one with 'ssh-keygen -t ed25519'")
	}
	return nil
}

// patterns are a pattern-list of ssh_config(5).
type patterns []string

// pattern has nothing that path.Match reads otherwise than SSH does.
var pattern = regexp.MustCompile(`^!?[A-Za-z0-9._@+*?-]+$`)

func parsePatterns(list string) (patterns, error) {
	if len(list) > 1 && list[0] == '"' && list[len(list)-1] == '"' {
		list = list[1 : len(list)-1]
	}
	all := strings.Split(list, ",")
	if slices.ContainsFunc(all, func(p string) bool { return !pattern.MatchString(p) }) {
		return nil, fmt.Errorf("%.80q: expected names, or patterns with * ? and !, joined by commas without spaces", list)
	}
	return all, nil
}

func (ps patterns) match(name string) (matches bool) {
	for _, p := range ps {
		p, negated := strings.CutPrefix(p, "!")
		if is, _ := path.Match(p, name); is && negated {
			return false
		} else if is {
			matches = true
		}
	}
	return matches
}
