package world

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/heirloom"
)

const (
	// HeirloomGroup is the group whose versions take over each other's file. The ledger is not told of it.
	HeirloomGroup = "heirloom"
	// FileHasOneVersion is the check that no version opens, writes or answers from a file that another has changed.
	FileHasOneVersion = "a machine's file has one version"
	// TakeoverLosesNothing is the check that the replicas end with equal states, which have every acknowledged command.
	TakeoverLosesNothing = "a takeover loses nothing"
	// TakenOver counts the takeovers that replicas have finished.
	TakenOver = "a version takes over a file"

	heirloomName = "builtin:heirloom%d"
)

// HeirloomMachine returns the name of a version of that group's machine.
func HeirloomMachine(version int) string { return fmt.Sprintf(heirloomName, version) }

func versionIn(name, format string) (version int, ok bool) {
	_, err := fmt.Sscanf(name, format, &version)
	return version, err == nil
}

func (w *World) heirloomConfig(p *Process, version int) heirloom.Config {
	return heirloom.Config{Version: version, Locks: &p.locks, Violate: func(what string) {
		if p.Alive() {
			w.Fail(FileHasOneVersion, "on %s, %s", p.Computer.Name, what)
		}
	}}
}

// heirlooms makes machines whose calls take time. The steps of a takeover fail now and then, as when a process dies.
// So some upgrades are aborted, and in others a replica copies its state after all.
func (w *World) heirlooms(p *Process, version int) fsm.Factory {
	c := w.heirloomConfig(p, version)
	c.Before = func(ctx context.Context, call string) error {
		Sleep(ctx, rand.N(20*time.Millisecond))
		switch call {
		case "prepare":
			if rand.IntN(5) == 0 {
				return errors.New("a migration has failed")
			}
		case "offer", "keep", "survey", "commit", "move in":
			if rand.IntN(25) == 0 {
				return fmt.Errorf("%w: it has died", fsm.ErrLost)
			} else if call == "move in" {
				w.Count(TakenOver)
			}
		}
		return nil
	}
	if w.SpoilHeirloom != nil {
		w.SpoilHeirloom(&c)
	}
	return func(context.Context) (fsm.Machine, error) { return heirloom.New(c), nil }
}
