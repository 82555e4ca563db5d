package port

import (
	"context"
	"crypto/rand"
	"fmt"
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
	// tokenBytesMin is the length of the shortest token that takes effect without a signal.
	tokenBytesMin = textfile.SecretBytesMin
)

// tokens keeps the client port's tokens equal to those in the files.
type tokens struct {
	set func(admin, reader string) error
	log *slog.Logger

	mu            sync.Mutex
	admin, reader tokenFile
}

// tokenFile is one of the two files. Its texts have one token a line.
type tokenFile struct {
	path    string
	valid   string // the tokens in effect
	seen    string // the result of the last reading
	problem string // the last problem that was logged
}

func (t *tokens) use(c config.Client, admin, reader string) {
	t.admin, t.reader = tokenFile{path: c.TokenFile, valid: admin}, tokenFile{path: c.ReadonlyTokenFile, valid: reader}
}

// reload takes the files as they are: the operator has said that they are complete.
func (t *tokens) reload(c config.Client) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	admin, reader, err := readTokens(c, tokensOf)
	if err == nil {
		err = t.set(admin, reader)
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
	admin, adminErr := t.admin.read()
	reader, readerErr := t.reader.read()
	if admin != t.admin.valid || reader != t.reader.valid {
		if err := t.set(admin, reader); err != nil {
			if adminErr = err; admin != t.admin.valid && t.set(admin, t.reader.valid) == nil {
				t.admin.valid = admin
			}
		} else {
			t.admin.valid, t.reader.valid = admin, reader
			t.log.Info("reloaded the token files")
		}
	}
	t.admin.report(adminErr, t.log)
	t.reader.report(readerErr, t.log)
}

// read returns the tokens that should be in effect. A file may be half written, so a change counts
// only when two readings in a row agree, and no new token looks cut off.
func (f *tokenFile) read() (string, error) {
	text, err := tokensOf(f.path)
	settled := text == f.seen
	f.seen = text
	if err != nil || !settled {
		return f.valid, err
	}
	valid := strings.Split(f.valid, "\n")
	for token := range strings.SplitSeq(text, "\n") {
		begins := func(v string) bool { return strings.HasPrefix(v, token) }
		if !slices.Contains(valid, token) && (len(token) < tokenBytesMin || slices.ContainsFunc(valid, begins)) {
			return f.valid, fmt.Errorf("%s may be half written: a new token has fewer than %d characters, or is the beginning of a previous one; "+
				"if that is intended, restart the node or send an agent SIGHUP", f.path, tokenBytesMin)
		}
	}
	return text, nil
}

// report logs each problem once.
func (f *tokenFile) report(err error, log *slog.Logger) {
	if err == nil {
		f.problem = ""
	} else if f.problem != err.Error() {
		f.problem = err.Error()
		log.Warn("the changed tokens cannot be used; keeping the previous ones", "err", err)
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

// tokensIn returns the tokens for a node's start. For a file with only a comment it makes a token
// that nobody knows, so the port stays closed until the file has one.
func tokensIn(c config.Client) (admin, reader string, err error) {
	return readTokens(c, func(file string) (string, error) {
		if textfile.IsOneComment(file) {
			return rand.Text(), nil
		}
		return tokensOf(file)
	})
}

// readTokens reads the tokens from the two token files, which have one token per line. It
// returns "" for a file that is not configured.
func readTokens(c config.Client, read func(file string) (string, error)) (admin, reader string, err error) {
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
