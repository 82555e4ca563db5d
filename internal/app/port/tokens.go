package port

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/server"
)

const (
	// tokensEvery is the time between two readings of the token files.
	tokensEvery = time.Second
	// rewriteReadings is for how many readings an unfinished file counts as being rewritten.
	rewriteReadings = 60
	// tokenBytesMin is the length of the shortest token that takes effect without a signal.
	tokenBytesMin = textfile.SecretBytesMin
)

// nobody stands in for the administrator's tokens while their file has none. Without any, the port would be open.
var nobody = rand.Text()

// tokens keeps the client port's tokens equal to those in the files.
type tokens struct {
	set  func(admin, reader, suspended string) error
	note func(problem string) // for status
	log  *slog.Logger

	mu            sync.Mutex
	admin, reader tokenFile
	inEffect      [3]string // the last arguments of "set"
}

// tokenFile is one of the two files. While it can be read, only tokens that it has are valid. While it is unfinished,
// no new ones are. A missing file counts as an empty one, because deleting a file is a way to revoke its tokens.
type tokenFile struct {
	path       string
	accepted   []string // the tokens of the last finished file
	valid      []string // those of them that the file still has
	unfinished int      // readings in a row
	seen       *string  // the text of the last reading; nil if that has failed
	problem    string   // the last problem that was logged
}

func (t *tokens) use(c config.Client, admin, reader string) {
	file := func(path, text string) tokenFile {
		list := strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
		return tokenFile{path: path, accepted: list, valid: list}
	}
	t.admin, t.reader, t.inEffect = file(c.TokenFile, admin), file(c.ReadonlyTokenFile, reader), [3]string{admin, reader}
}

// reload takes the files as they are: the operator has said that they are complete.
func (t *tokens) reload(c config.Client) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	admin, reader, err := tokensIn(c)
	if err == nil {
		err = t.set(admin, reader, "")
	}
	if err == nil {
		t.use(c, admin, reader)
	}
	return err
}

func (t *tokens) follow(ctx context.Context) {
	tick := time.NewTicker(tokensEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			t.look()
		case <-ctx.Done():
			return
		}
	}
}

// look reads both files once. A file that cannot be used does not hold up a change of the other.
func (t *tokens) look() {
	t.mu.Lock()
	defer t.mu.Unlock()
	adminErr := t.admin.read(&t.reader)
	readerErr := t.reader.read(&t.admin)
	next := [3]string{
		cmp.Or(strings.Join(t.admin.valid, "\n"), nobody), strings.Join(t.reader.valid, "\n"),
		strings.Join(slices.Concat(t.admin.suspended(), t.reader.suspended()), "\n"),
	}
	if next != t.inEffect {
		if err := t.set(next[0], next[1], next[2]); err != nil {
			adminErr = err
		} else {
			t.inEffect = next
			t.log.Info("reloaded the token files")
		}
	}
	t.admin.report(adminErr, t.log)
	t.reader.report(readerErr, t.log)
	t.note(cmp.Or(t.admin.problem, t.reader.problem))
}

// read follows the file. That may be half written, so a change counts only when two readings in a row agree.
func (f *tokenFile) read(other *tokenFile) error {
	if f.path == "" {
		return nil
	}
	text, err := textfile.Read(f.path, textfile.SecretFileBytesMax)
	isMissing := errors.Is(err, fs.ErrNotExist)
	if err != nil && !isMissing {
		f.seen = nil
		return fmt.Errorf("%w; the previous tokens stay valid", err)
	}
	if f.seen == nil || *f.seen != text {
		f.seen = &text
		return nil
	}
	list, err := f.finished(text, other.valid)
	if err == nil {
		f.accepted, f.valid, f.unfinished = list, list, 0
		return nil
	}
	lines := strings.Split(textfile.TrimLines(text), "\n")
	f.valid = slices.DeleteFunc(slices.Clone(f.accepted), func(token string) bool {
		return !slices.Contains(lines, token) || slices.Contains(other.valid, token)
	})
	f.unfinished++
	if isMissing {
		return fmt.Errorf("%s is missing, so none of its tokens is valid", f.path)
	}
	return fmt.Errorf("%w; only the previous tokens that it still has are valid", err)
}

// finished returns the tokens in a text, or why it cannot be the file's final one.
func (f *tokenFile) finished(text string, ofOther []string) ([]string, error) {
	list, err := textfile.Secrets(f.path, text)
	if err != nil {
		return nil, err
	}
	if len(list) == 0 {
		return nil, fmt.Errorf("%s contains no token", f.path)
	}
	for _, token := range list {
		begins := func(v string) bool { return strings.HasPrefix(v, token) }
		if !slices.Contains(f.accepted, token) && (len(token) < tokenBytesMin || slices.ContainsFunc(f.accepted, begins)) {
			return nil, fmt.Errorf("%s may be half written: a new token has fewer than %d characters, or is the beginning of a previous one "+
				"(if that is intended, restart the node or send an agent SIGHUP)", f.path, tokenBytesMin)
		}
		if slices.Contains(ofOther, token) {
			return nil, fmt.Errorf("%s has a token that the other token file has too", f.path)
		}
	}
	return list, nil
}

// suspended returns the tokens whose clients should retry, because the file may have them again in a moment.
func (f *tokenFile) suspended() []string {
	if f.unfinished > rewriteReadings {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(f.accepted), func(token string) bool { return slices.Contains(f.valid, token) })
}

// report logs each problem once.
func (f *tokenFile) report(err error, log *slog.Logger) {
	if err == nil {
		f.problem = ""
	} else if f.problem != err.Error() {
		f.problem = err.Error()
		log.Warn("a changed token file cannot be used", "err", err)
	}
}

// Check checks that the tokens go together.
func Check(c *config.Config) (string, error) {
	for _, file := range []string{c.Client.TokenFile, c.Client.ReadonlyTokenFile} {
		if _, err := tokensOf(file); err != nil {
			return "", nil // already reported under its own setting
		}
	}
	_, _, err := tokensIn(c.Client)
	return "client.readonly_token_file", err
}

// tokensIn reads the two token files, and returns one token per line, or "" for a file that is not configured. For a
// file with only a comment it makes a token that nobody knows, so the port stays closed until the file has one.
func tokensIn(c config.Client) (admin, reader string, err error) {
	read := func(file string) (string, error) {
		if textfile.IsOneComment(file) {
			return rand.Text(), nil
		}
		return tokensOf(file)
	}
	if admin, err = read(c.TokenFile); err != nil {
		return "", "", err
	}
	if reader, err = read(c.ReadonlyTokenFile); err != nil {
		return "", "", err
	}
	return admin, reader, server.CheckTokens(admin, reader)
}

func tokensOf(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	tokens, err := textfile.ReadSecrets(file)
	if err == nil && len(tokens) == 0 {
		err = fmt.Errorf("%s contains no token", file)
	}
	return strings.Join(tokens, "\n"), err
}
