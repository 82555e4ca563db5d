package agent

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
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

func (a *Agent) followTokens(admin, reader string) {
	a.tokens = &tokens{set: a.server.SetTokens, log: a.log}
	a.tokens.use(a.c.Client, admin, reader)
	if admin == "" {
		return // a running server cannot get its first token
	}
	ctx, cancel := context.WithCancel(context.Background())
	go a.tokens.follow(ctx)
	a.onClose(func(context.Context) error { cancel(); return nil }) // no waiting: the files' disk may hang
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
				"if that is intended, send SIGHUP or restart the node", f.path, tokenBytesMin)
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
