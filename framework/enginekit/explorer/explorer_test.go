package explorer_test

import (
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/enginekit/explorer"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// These tests give Paxos a wrong environment. Those of examples/engine-paxos change its code, and the kit's.

func paxosIn(wrap func(protocol.Env) protocol.Env) protocol.Spec {
	spec := paxos.Spec
	spec.New = func(env protocol.Env) protocol.Protocol { return paxos.Spec.New(wrap(env)) }
	return spec
}

type hasty struct{ protocol.Env }

func (e hasty) Commit(uint64) { e.Env.Commit(e.Last()) }

type credulous struct{ protocol.Env }

func (e credulous) ConfirmRead(round uint64) {
	for next := range uint64(3) {
		e.Env.ConfirmRead(round + next)
	}
}

type miserly struct{ protocol.Env }

func (miserly) SendSnapshot(protocol.ID, any) {}

// sharedTerms gives all ballots of a start one stored term.
type sharedTerms struct {
	protocol.Env
	term uint64
}

func (e sharedTerms) SetState(protocol.State) { e.Env.SetState(protocol.State{Term: e.term}) }

type broken struct{ protocol.Env }

func (broken) Put(uint64, ...protocol.Entry) { panic("sorry") }

func TestEachCheckFindsItsBug_extended(t *testing.T) {
	for check, wrap := range map[string]func(protocol.Env) protocol.Env{
		"agreement": func(e protocol.Env) protocol.Env { return hasty{e} },
		"reads":     func(e protocol.Env) protocol.Env { return credulous{e} },
		"progress":  func(e protocol.Env) protocol.Env { return miserly{e} },
		"terms":     func(e protocol.Env) protocol.Env { return sharedTerms{e, e.State().Term + 1} },
		"rule":      func(e protocol.Env) protocol.Env { return broken{e} },
	} {
		f, err := explorer.Search(paxosIn(wrap), 1, 500)
		if err != nil || f == nil || !strings.HasPrefix(f.Violation, check+": ") || len(f.Story) > 30 || strings.Contains(f.Violation, "does not repeat") {
			t.Errorf("%s: %v, %v", check, f, err)
			continue
		}
		if again, _ := explorer.Search(paxosIn(wrap), f.Seed, 1); !reflect.DeepEqual(again, f) {
			t.Errorf("%s: the seed does not replay:\n%v\nand then\n%v", check, f, again)
		}
	}
}

// unsteady has a bug only in the first run with five replicas.
type unsteady struct {
	protocol.Env
	hasFailed *bool
}

func (e unsteady) Rand() *rand.Rand {
	if len(e.Members()) == 5 && !*e.hasFailed {
		*e.hasFailed = true
		panic("sorry")
	}
	return e.Env.Rand()
}

func TestNondeterminismIsNamed(t *testing.T) {
	var hasFailed bool
	f, err := explorer.Search(paxosIn(func(e protocol.Env) protocol.Env { return unsteady{e, &hasFailed} }), 5, 1)
	if err != nil || f == nil || !strings.Contains(f.Violation, "does not repeat") {
		t.Errorf("%v, %v", f, err)
	}
}

type reluctant struct{ protocol.Protocol }

func (reluctant) Campaign() {}

func TestCampaignMustWinAtOnce(t *testing.T) {
	spec := paxos.Spec
	spec.New = func(env protocol.Env) protocol.Protocol { return reluctant{paxos.Spec.New(env)} }
	f, err := explorer.Search(spec, 1, 20)
	if err != nil || f == nil || !strings.Contains(f.Violation, "began to transfer leadership") {
		t.Errorf("%v, %v", f, err)
	}
}
