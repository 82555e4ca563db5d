package world

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/signed"
)

// A deployed program is a text that begins with Genuine. Its machine is the ledger's of the same version.
const (
	// Deployer is the key that all nodes allow, for ProgramName.
	Deployer    = signed.Key("deployer")
	ProgramName = "kv"
	Genuine     = "genuine"
	// Guest is a key that all nodes allow while World.GuestAllowed is set.
	Guest = signed.Key("guest")

	// OnlySignedRuns is the check that no other text runs.
	OnlySignedRuns = "only what was signed runs"
)

// deployConfig has so short a grace that programs are deleted in the middle of a run.
func (p *Process) deployConfig() framework.DeployConfig {
	w := p.Computer.w
	return framework.DeployConfig{
		Grace: 10 * time.Second,
		Signers: func() (programs.Signers, error) {
			if w.GuestAllowed.Load() {
				return slices.Concat(w.Signers, Guest.Allowed(ProgramName)), nil
			}
			return w.Signers, nil
		},
		Start: func(ctx context.Context, group string, b programs.Bundle) (fsm.Machine, error) {
			var text strings.Builder
			if err := b.Extract(&text, programs.ThisSystem); err != nil {
				return nil, err
			}
			if !strings.HasPrefix(text.String(), Genuine) {
				w.Fail(OnlySignedRuns, "%s has started %.20q for %s", p.Computer.Name, &text, group)
			}
			factory, err := w.machine(p, group, b.Machine())
			if err != nil {
				return nil, err
			}
			return factory(ctx)
		},
	}
}
