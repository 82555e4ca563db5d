package verify_test

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/verify"
)

// tally is a durable machine that counts commands, and ticks with notices.
type tally struct {
	fsm.Base
	forgetful bool // does not store Batch.Host with the count
	path      string
	held      struct {
		Count int
		Host  []byte
	}
}

func (m *tally) Open(ctx context.Context) (fsm.Opened, error) {
	m.path = filepath.Join(fsm.Dir(ctx), "tally")
	b, err := os.ReadFile(m.path)
	if err == nil {
		err = json.Unmarshal(b, &m.held)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return fsm.Opened{Name: "tally", Version: "1", Host: m.held.Host, Capabilities: fsm.Capabilities{Durable: true, Callers: true}}, err
}

func (m *tally) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i := range results {
		m.held.Count++
		results[i].Value = strconv.AppendInt(nil, int64(m.held.Count), 10)
	}
	if !m.forgetful {
		m.held.Host = b.Host
	}
	text, err := json.Marshal(m.held)
	if err != nil {
		return err
	}
	if err := os.WriteFile(m.path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(m.path+".new", m.path)
}

func TestCrashOfADurableMachine_extended(t *testing.T) {
	for role, want := range map[string]verify.Verdict{"tally": verify.Passed, "tally-forgetful": verify.Unfit} {
		r := run(t, []string{roleKey + "=" + role}, verify.Options{Commands: 500, Seed: 1, Only: []string{"deterministic", "crash"}})
		if r.Verdict != want || r.Accepted != 500 || r.Checks[0].Result != verify.OK {
			t.Errorf("%s: %+v", role, r)
		}
		t.Logf("%s: %s", role, r.Checks[1].Detail)
	}
}
