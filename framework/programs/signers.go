package programs

import (
	"crypto/rsa"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"golang.org/x/crypto/ssh"
)

// Signers say which keys may sign programs of which names. Nil allows none.
type Signers []signer

// A signer is one line of the file.
type signer struct {
	names patterns
	key   string // its fingerprint
	// The key counts from validAfter until validBefore. A signature has no time, so that of the check applies. Zero is no limit.
	validAfter, validBefore time.Time
	// err says why the line is not understood. The other fields are then zero, and allow nothing.
	err error
}

func (s signer) isValidAt(now time.Time) bool {
	return !now.Before(s.validAfter) && (s.validBefore.IsZero() || !now.After(s.validBefore))
}

// Check returns an error unless the head's key may sign its name.
func (s Signers) Check(h Head) error { return s.CheckKey(h.Key(), h.Name) }

// CheckKey returns an error unless the key with a fingerprint may sign a name.
func (s Signers) CheckKey(key, name string) error {
	hint := ""
	if err := s.Ignored(); err != nil {
		hint = "; it has an ignored " + err.Error()
	}
	for _, line := range s {
		if line.key != key || !line.names.match(name) {
			continue
		}
		if line.isValidAt(time.Now()) {
			return nil
		}
		hint = " now, because of valid-after or valid-before"
	}
	return engine.ErrDenied.Because("the file of signers does not allow the key %s for the name %s%s", key, name, hint)
}

// Ignored describes the first line that is not understood. It returns nil if there is none.
func (s Signers) Ignored() error {
	for _, line := range s {
		if line.err != nil {
			return line.err
		}
	}
	return nil
}

// ReadSigners reads a file in ssh-keygen's format allowed_signers. A line that is not understood allows
// nothing: see Ignored. No line can revoke what another allows, so the other lines still count.
func ReadSigners(file string) (Signers, error) {
	text, err := textfile.Read(file, 1<<20)
	if err != nil {
		return nil, err
	}
	return parseSigners(text), nil
}

// ParseSigners is like ReadSigners for a text, but returns an error if a line is not understood.
func ParseSigners(text string) (Signers, error) {
	all := parseSigners(text)
	if err := all.Ignored(); err != nil {
		return nil, err
	}
	return all, nil
}

func parseSigners(text string) (all Signers) {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		s, err := parseSigner(line)
		if err != nil {
			s = signer{err: fmt.Errorf("line %d: %w", i+1, err)}
		}
		all = append(all, s)
	}
	return all
}

var errSignerForm = errors.New("expected the names of programs and then a public key, such as: orders ssh-ed25519 AAAA…")

func parseSigner(line string) (signer, error) {
	end := strings.IndexAny(line, " \t")
	if end < 0 {
		return signer{}, errSignerForm
	}
	key, _, options, _, err := ssh.ParseAuthorizedKey([]byte(line[end:]))
	if err != nil {
		return signer{}, errSignerForm
	}
	names, err := parsePatterns(line[:end])
	if err != nil {
		return signer{}, err
	}
	s := signer{names: names, key: ssh.FingerprintSHA256(key)}
	for _, option := range options {
		if err := s.restrict(option); err != nil {
			return signer{}, err
		}
	}
	return s, checkKey(key)
}

// restrict applies one option of a line.
func (s *signer) restrict(option string) error {
	name, value, _ := strings.Cut(option, "=")
	switch strings.ToLower(name) {
	case "namespaces":
		namespaces, err := parsePatterns(value)
		if !namespaces.match(Namespace) {
			s.names = nil
		}
		return err
	case "valid-after":
		return setTime(&s.validAfter, name, value)
	case "valid-before":
		return setTime(&s.validBefore, name, value)
	}
	return fmt.Errorf("%.40q is not supported: the options are namespaces, valid-after and valid-before, "+
		"and several names are joined by commas without spaces", name)
}

// setTime parses a timestamp of ssh-keygen, which is in local time unless it ends in Z.
func setTime(to *time.Time, option, value string) error {
	if !to.IsZero() {
		return fmt.Errorf("%s is given twice", option)
	}
	digits, isUTC := strings.CutSuffix(strings.Trim(value, `"`), "Z")
	zone := time.Local
	if isUTC {
		zone = time.UTC
	}
	for _, layout := range []string{"20060102", "200601021504", "20060102150405"} {
		if t, err := time.ParseInLocation(layout, digits, zone); err == nil && len(digits) == len(layout) && t.Unix() > 0 {
			*to = t
			return nil
		}
	}
	return fmt.Errorf("%s: expected a time after 1970 as YYYYMMDD[HHMM[SS]][Z]", option)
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
