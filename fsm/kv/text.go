package kv

import (
	"cmp"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// CommandUsage describes the text form of commands, for ParseCommand. A word that
// contains spaces, semicolons or unprintable bytes must be quoted like a Go string.
const CommandUsage = `put KEY VALUE [ttl=30s | session]     session: KEY ends with the sender's session
delete KEY [rev=N]
cas KEY REVISION VALUE [ttl=30s]      revision 0: KEY must not exist
append KEY VALUE
add KEY NUMBER
get KEY
lock KEY VALUE [try]                  held until KEY is deleted or the session ends
txn [if GUARD; …] then COMMAND; … [else COMMAND; …]
    guards: exists KEY, absent KEY, rev KEY N, value KEY VALUE
    commands: put, delete KEY, append, add, get`

// QueryUsage describes the text form of queries, for ParseQuery.
const QueryUsage = `get KEY
list [PREFIX] [after=KEY] [limit=N] [keys]`

// ParseCommand encodes a command given as text (see CommandUsage). Its errors wrap
// ErrInvalid and say what was expected.
func ParseCommand(text string) ([]byte, error) {
	if err := checkUTF8(text); err != nil {
		return nil, err
	}
	p := newParser(text)
	var b []byte
	if p.peek() == "txn" {
		b = p.transaction().Command()
	} else {
		b = p.command(true)
	}
	if err := p.end(); err != nil {
		return nil, err
	}
	return b, CheckCommand(b)
}

// ParseTxn reads a transaction given as text (see CommandUsage; the word txn may be missing)
// or as JSON (see docs/reference/http-api.md). Its errors wrap ErrInvalid and say what was expected.
//
// The text may also have one guard or command on each line, and lines with a comment after #. Without
// guards, it needs no "then". Errors in a text of several lines name the line.
func ParseTxn(text string) (Txn, error) {
	if err := checkUTF8(text); err != nil {
		return Txn{}, err
	}
	if strings.HasPrefix(strings.TrimSpace(text), "{") {
		b := []byte(text)
		t, err := txnFromJSON(b)
		if err == nil {
			err = cmp.Or(checkSurrogates(b), checkFields(b))
		}
		return t, err
	}
	// Line breaks are either all spaces or all separators. With a mixture, a command that lacks its value
	// could take the next line for it.
	p := newParser(text)
	t := p.transaction()
	if p.end() != nil {
		p = newLineParser(text)
		t = p.transaction()
	}
	if err := p.end(); err != nil {
		return Txn{}, err
	}
	return t, CheckCommand(t.Command())
}

// ParseQuery encodes a query given as text (see QueryUsage). Its errors wrap ErrInvalid
// and say what was expected.
func ParseQuery(text string) ([]byte, error) {
	if err := checkUTF8(text); err != nil {
		return nil, err
	}
	p := newParser(text)
	var b []byte
	switch verb := p.word("get or list"); verb {
	case "get":
		b = GetQuery(p.word("a key"))
	case "list":
		b = p.list()
	default:
		p.fail("unknown query %q: expected get or list", verb)
	}
	if err := p.end(); err != nil {
		return nil, err
	}
	return b, CheckQuery(b)
}

// A token is one word. A quoted word is never a keyword, an option or a separator.
type token struct {
	text   string
	quoted bool
	line   int32
}

// A parser consumes tokens from the front. It keeps the first error.
type parser struct {
	tokens []token
	err    error
	byLine bool  // see newLineParser
	line   int32 // that an error is about, from 1; 0 if errors name none
}

// tokensMax is more than any valid text has: an element of a transaction's three lists has at most
// five. A token takes far more memory than text.
const tokensMax = 16 * MaxTxnParts

func newParser(text string) *parser {
	p := new(parser)
	p.scan(text)
	return p
}

// newLineParser reads the end of a line as a ";", and leaves comments out.
func newLineParser(text string) *parser {
	p := &parser{byLine: true}
	text = strings.ReplaceAll(strings.ReplaceAll(text, "\r\n", "\n"), "\r", "\n")
	several := strings.Contains(strings.TrimSpace(text), "\n")
	for line := range strings.Lines(text) {
		if several {
			p.line++
		}
		if line = strings.Trim(line, " \t\n"); line != "" && line[0] != '#' {
			p.scan(strings.TrimSuffix(line, ";"))
			p.scan(";")
		}
	}
	return p
}

// scan appends the tokens of a text.
func (p *parser) scan(text string) {
	for p.err == nil {
		text = strings.TrimLeft(text, " \t\r\n")
		switch {
		case text == "":
			return
		case len(p.tokens) == tokensMax:
			p.fail("the text has more than %d words: a transaction has at most %d elements in each of its lists", tokensMax, MaxTxnParts)
		case text[0] == '"':
			text = text[p.scanQuoted(text):]
		case beginsWithOtherQuote(text):
			p.fail(`only straight double quotes enclose a word, as in "hello"; if the quote is part of the word, put them around it: %.40s`, text)
		default:
			n := strings.IndexAny(text, " \t\r\n;")
			if n < 0 {
				n = len(text)
			}
			n = max(n, 1) // a ";" is a token
			p.tokens = append(p.tokens, token{text: text[:n], line: p.line})
			text = text[n:]
		}
	}
}

// beginsWithOtherQuote finds the quotes of a shell or a word processor, which would otherwise be stored with the word.
func beginsWithOtherQuote(text string) bool {
	first, _ := utf8.DecodeRuneInString(text)
	return unicode.Is(unicode.Quotation_Mark, first) && first != '"'
}

// scanQuoted appends the quoted word at the beginning of a text, and returns its length there.
func (p *parser) scanQuoted(text string) int {
	quoted, err := strconv.QuotedPrefix(text)
	if err != nil {
		p.fail("a quoted string has no closing \": %.40s", text)
		return 0
	}
	word, _ := strconv.Unquote(quoted) // QuotedPrefix has checked it
	p.tokens = append(p.tokens, token{text: word, quoted: true, line: p.line})
	return len(quoted)
}

func (p *parser) fail(format string, args ...any) {
	if p.line > 0 {
		format, args = "line %d: "+format, append([]any{p.line}, args...)
	}
	if p.err == nil {
		p.err = invalid(format, args...)
	}
	p.tokens = nil
}

// check records an error that wraps ErrInvalid, unless it is nil.
func (p *parser) check(err error) {
	if err != nil {
		p.fail("%s", strings.TrimPrefix(err.Error(), ErrInvalid.Error()+": "))
	}
}

// next consumes and returns the next token's text.
func (p *parser) next() string {
	t := p.tokens[0]
	p.tokens, p.line = p.tokens[1:], t.line
	return t.text
}

// peek returns the next word, or "" if it is quoted or there is none.
func (p *parser) peek() string {
	if len(p.tokens) == 0 || p.tokens[0].quoted {
		return ""
	}
	return p.tokens[0].text
}

// skip consumes the next word if it is the given one and is not quoted.
func (p *parser) skip(word string) bool {
	if p.peek() != word {
		return false
	}
	p.next()
	return true
}

// word consumes and returns the next word. If there is none, it records an error with the
// given description of that word.
func (p *parser) word(expected string) string {
	if len(p.tokens) == 0 || p.peek() == ";" {
		p.fail("expected %s", expected)
		return ""
	}
	return p.next()
}

// option consumes a word of the form name=VALUE and returns VALUE.
func (p *parser) option(name string) (string, bool) {
	v, ok := strings.CutPrefix(p.peek(), name+"=")
	if ok {
		p.next()
	}
	return v, ok
}

func (p *parser) end() error {
	if p.err == nil && len(p.tokens) > 0 {
		p.fail("did not expect %q", p.next())
	}
	return p.err
}

// command parses one command. If conditional is false, the command is in a transaction, where
// cas, lock and the options rev= and session are invalid.
func (p *parser) command(conditional bool) []byte {
	switch verb := p.word("a command"); verb {
	case "put":
		key, value := p.word("a key"), []byte(p.word("a value"))
		if !p.skip("session") {
			return Put(key, value, p.ttl())
		}
		if !conditional {
			p.fail("a put with session cannot stand in a transaction")
		}
		return PutInSession(key, value)
	case "lock":
		if !conditional {
			p.fail("lock cannot stand in a transaction")
		}
		return lockCommand(p.word("a key"), []byte(p.word("a value")), !p.skip("try"))
	case "delete":
		key := p.word("a key")
		if rev, ok := p.option("rev"); ok && conditional {
			return DeleteIf(key, p.revision(rev))
		} else if ok {
			p.fail("rev= cannot stand in a transaction: use a guard")
		}
		return Delete(key)
	case "cas":
		if !conditional {
			p.fail("cas cannot stand in a transaction: use a guard")
		}
		key, rev := p.word("a key"), p.revision(p.word("a revision"))
		return CAS(key, rev, []byte(p.word("a value")), p.ttl())
	case "append":
		return Append(p.word("a key"), []byte(p.word("a value")))
	case "add":
		return Add(p.word("a key"), p.integer(p.word("a number")))
	case "get":
		return GetQuery(p.word("a key"))
	default:
		p.fail("unknown command %q; expected one of:\n%s", verb, CommandUsage)
		return nil
	}
}

func (p *parser) transaction() Txn {
	p.keyword("txn")
	var t Txn
	if p.keyword("if") {
		p.each(func() { t.If = append(t.If, p.guard()) })
	}
	if p.keyword("then") || p.byLine && len(t.If) == 0 && !p.endsList() {
		p.each(func() { t.Then = append(t.Then, p.operation()) })
	}
	if p.keyword("else") {
		p.each(func() { t.Else = append(t.Else, p.operation()) })
	}
	if p.byLine {
		_ = p.end() // a word too many in a guard says more than the next error
	}
	if len(t.Then)+len(t.Else) == 0 {
		p.fail("a transaction needs then, else or both, each with a command: txn [if GUARD; …] then COMMAND; … [else COMMAND; …]")
	}
	return t
}

// keyword is like skip, for a word that may have a line of its own.
func (p *parser) keyword(word string) bool {
	found := p.skip(word)
	if found && p.byLine {
		p.skip(";")
	}
	return found
}

func (p *parser) endsList() bool {
	return len(p.tokens) == 0 || p.peek() == "then" || p.peek() == "else"
}

// operation parses a command of a transaction.
func (p *parser) operation() []byte {
	b := p.command(false)
	p.check(CheckCommand(b))
	return b
}

// each calls the given function for each element of a list. There is a ";" between the
// elements.
func (p *parser) each(read func()) {
	read()
	for p.err == nil && p.skip(";") && !(p.byLine && p.endsList()) {
		read()
	}
}

func (p *parser) guard() Guard {
	switch verb := p.word("a guard"); verb {
	case "exists":
		return Exists(p.word("a key"))
	case "absent":
		return Absent(p.word("a key"))
	case "rev":
		return RevisionIs(p.word("a key"), p.revision(p.word("a revision")))
	case "value":
		return ValueIs(p.word("a key"), []byte(p.word("a value")))
	default:
		p.fail("unknown guard %q: expected exists, absent, rev or value", verb)
		return Guard{}
	}
}

func (p *parser) list() []byte {
	var l List
	if len(p.tokens) > 0 && !p.isListOption() {
		l.Prefix = p.word("a prefix")
	}
	for p.err == nil && p.isListOption() {
		if v, ok := p.option("after"); ok {
			l.After = v
		} else if v, ok := p.option("limit"); ok {
			l.Limit = p.limit(v)
		} else {
			l.KeysOnly = p.skip("keys")
		}
	}
	return ListQuery(l)
}

func (p *parser) isListOption() bool {
	w := p.peek()
	return w == "keys" || strings.HasPrefix(w, "after=") || strings.HasPrefix(w, "limit=")
}

func (p *parser) limit(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > MaxListItems {
		p.fail("limit=%s: expected a number from 1 to %d", text, MaxListItems)
	}
	return n
}

func (p *parser) ttl() time.Duration {
	text, ok := p.option("ttl")
	if !ok {
		return 0
	}
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 || d > MaxTTL {
		p.fail("ttl=%s: expected a duration like 30s or 2h, above 0 and up to 100 years", text)
	}
	return d
}

func (p *parser) revision(text string) uint64 {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		p.fail("%q: expected a revision, a whole number", text)
	}
	return n
}

func (p *parser) integer(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		p.fail("%q: expected a whole number within 64 bits", text)
	}
	return n
}
