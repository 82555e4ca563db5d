package display

import (
	"io"
	"os"
	"regexp"
	"strings"
	"unicode"
)

// Hidden stands in a message for a secret.
const Hidden = "[hidden: may be a secret]"

// Secrets are the words of a program's input that look like secrets. Only these are hidden, so an
// id or a checksum in a message stays, whatever it looks like. The zero value has none.
type Secrets struct {
	// pieces has all parts of the secrets with pieceBytes bytes, because messages also show a word
	// cut short or split. short has the secrets with fewer bytes.
	pieces map[string]bool
	short  []string
}

const pieceBytes = 10

var (
	word = regexp.MustCompile(`[A-Za-z0-9+/_-]{22,}={0,2}`)
	// The forms of 'diarchy keygen', of 'diarchy access add' and of age-keygen.
	gossipKey   = regexp.MustCompile(`^(?:[A-Za-z0-9+/]{43}=|[A-Za-z0-9+/]{22}==)$`)
	accessToken = regexp.MustCompile(`^[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]$`)
	ageKey      = regexp.MustCompile(`(?i)AGE-SECRET-KEY-((?:PQ-)?1[A-Z0-9]+)`)
	privateKey  = regexp.MustCompile(`PRIVATE KEY-----([A-Za-z0-9+/=\s]+)`)
	// Without a scheme, only a port tells user:password@host from plugin:NAME@VERSION.
	password = regexp.MustCompile(`://[^\s:/"]*:([^\s"]+@)|[^\s:/"]:([^\s"/]+@)[\w.-]+:\d`)
)

// Add notes the secrets in a text: tokens, keys, and passwords in URLs.
func (s *Secrets) Add(text string) {
	for _, w := range word.FindAllString(text, -1) {
		if gossipKey.MatchString(w) || accessToken.MatchString(w) && mixedCase(w, 10) || looksRandom(w) {
			s.AddSecret(w)
		}
	}
	for _, form := range []*regexp.Regexp{ageKey, privateKey, password} {
		for _, match := range form.FindAllStringSubmatch(text, -1) {
			for _, secret := range strings.Fields(strings.Join(match[1:], " ")) {
				s.AddSecret(secret)
			}
		}
	}
}

// AddFileName is Add for what should be the name of a file with a secret. That is the likeliest
// wrong place, so a secret of any form counts: a word that names no file, and does not look like a
// mistyped name either.
func (s *Secrets) AddFileName(name string) {
	if _, err := os.Lstat(name); err == nil {
		return
	}
	s.Add(name)
	if !strings.ContainsAny(name, `./\`) && (len(name) >= 16 || len(name) >= 7 && strings.ContainsAny(name, "0123456789")) {
		s.AddSecret(name)
	}
}

// AddSecret notes a text that is known to be a secret.
func (s *Secrets) AddSecret(secret string) {
	if len(secret) < pieceBytes && secret != "" {
		s.short = append(s.short, secret)
	}
	for ; len(secret) >= pieceBytes; secret = secret[1:] {
		if s.pieces == nil {
			s.pieces = map[string]bool{}
		}
		s.pieces[secret[:pieceBytes]] = true
	}
}

// mixedCase reports whether at least one in n letters of a word is in each case.
func mixedCase(w string, n int) bool {
	upper, lower := 0, 0
	for _, r := range w {
		if unicode.IsUpper(r) {
			upper++
		} else if unicode.IsLower(r) {
			lower++
		}
	}
	return min(upper, lower)*n >= max(1, upper+lower)
}

// looksRandom recognises most random words in base64, such as the secret keys of S3. They change
// between capitals, small letters and other characters at three places of five, names at far fewer.
func looksRandom(w string) bool {
	isBase64 := !strings.ContainsAny(strings.TrimLeft(w, "-"), "-_") && (len(w)%4 == 0 || strings.HasSuffix(w, "="))
	if strings.Contains(w, "/") && (w[0] == '/' || !isBase64) {
		return false // a path, which may well have a random part
	}
	changes := 0
	for i := 1; i < len(w); i++ {
		a, b := rune(w[i-1]), rune(w[i])
		if unicode.IsUpper(a) != unicode.IsUpper(b) || unicode.IsLower(a) != unicode.IsLower(b) {
			changes++
		}
	}
	return mixedCase(w, 5) && changes*5 >= len(w)*2
}

// Hide replaces the secrets in a message by [Hidden].
func (s *Secrets) Hide(message string) string {
	if len(s.pieces)+len(s.short) == 0 {
		return message
	}
	var b strings.Builder
	end := -1 // of the secret that was found last
	for i := range len(message) {
		if n := s.lengthAt(message[i:]); n > 0 {
			if i > end {
				b.WriteString(Hidden)
			}
			end = max(end, i+n)
		}
		if i >= end || i == end-1 && message[i] == '@' { // the sign after a password is no part of it
			b.WriteByte(message[i])
		}
	}
	return b.String()
}

// lengthAt returns how many bytes at the beginning of a text belong to a secret.
func (s *Secrets) lengthAt(text string) int {
	if len(text) >= pieceBytes && s.pieces[text[:pieceBytes]] {
		return pieceBytes
	}
	for _, secret := range s.short {
		if strings.HasPrefix(text, secret) {
			return len(secret)
		}
	}
	return 0
}

// HideIn returns an error that wraps err, and has its message without the secrets.
func (s *Secrets) HideIn(err error) error {
	if err == nil {
		return nil
	}
	return &hiddenError{s.Hide(err.Error()), err}
}

type hiddenError struct {
	message string
	cause   error
}

func (e *hiddenError) Error() string { return e.message }
func (e *hiddenError) Unwrap() error { return e.cause }

// Writer returns a writer that hides the secrets in each call of Write, and so in each record of
// a log. Add no secret while it is in use.
func (s *Secrets) Writer(w io.Writer) io.Writer { return &hidingWriter{s, w} }

type hidingWriter struct {
	secrets *Secrets
	to      io.Writer
}

// Write implements io.Writer.
func (w *hidingWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.to, w.secrets.Hide(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
