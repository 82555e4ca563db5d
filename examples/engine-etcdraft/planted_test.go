package etcdraft

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginetest"
	pb "go.etcd.io/raft/v3/raftpb"
)

// forgetful has, for a case of the suite, what a faulty engine would remember of its hard state.
var forgetful = map[string]func(*diskLog) *pb.HardState{
	"EngineRemembersItsVote": func(l *diskLog) *pb.HardState {
		return hardState(l.hard.GetTerm(), 0, l.hard.GetCommit())
	},
	"EngineRemembersItsPromise": func(l *diskLog) *pb.HardState {
		term, _ := l.term(l.last())
		return hardState(term, 0, l.hard.GetCommit())
	},
}

// TestSuiteFindsForgetfulness shows that enginetest fails this engine if it forgets its vote or its term in a
// restart. Each run has its own process, because it fails.
func TestSuiteFindsForgetfulness(t *testing.T) {
	if name := os.Getenv("FORGETFUL"); name != "" {
		enginetest.Run(t, enginetest.Start{Driver: forgetfulDriver(forgetful[name]), Options: options})
		return
	}
	for name := range forgetful {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$/^"+name+"$", "-test.timeout=5m")
		cmd.Env = append(os.Environ(), "FORGETFUL="+name)
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "had elected another leader") || !strings.Contains(string(out), "an engine that forgets its") {
			t.Errorf("%s has not found the bug: %v\n%s", name, err, out)
		}
	}
}

func forgetfulDriver(remembered func(*diskLog) *pb.HardState) engine.Driver {
	d := Driver()
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		fsys, dir := c.Storage()
		l, err := openLog(fsys, dir, 1<<20, openFile)
		if err != nil {
			return nil, err
		}
		if l.last() > 0 {
			err = l.store(nil, remembered(l))
		}
		if err = errors.Join(err, l.close()); err != nil {
			return nil, err
		}
		return Driver().New(ctx, c)
	}
	return d
}
