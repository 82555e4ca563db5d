package diarchy

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

func TestNoTokenUsesTheProgramsSession(t *testing.T) {
	ctx := t.Context()
	n, err := Open(ctx, Config{Name: "n1", Dir: t.TempDir(), Gossip: "127.0.0.1:0", Nodes: 1, Machines: map[string]fsm.Factory{
		"kv": func(context.Context) (fsm.Machine, error) { return kv.New(), nil },
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	g, err := n.openGroup(ctx, GroupSpec{Name: "orders", Machine: "kv"})
	if err != nil {
		t.Fatal(err)
	}
	s, err := g.open(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Framework().CloseSession(ctx, "orders", s.id, service.OwnerOf("ann")); !errors.Is(err, engine.ErrDenied) {
		t.Errorf("a token closes the session: %v", err)
	}
}

func TestRetriesAreThoseOfTheClient(t *testing.T) {
	// The client port and the client library have these errors, and no node.
	outside := []string{
		clientpb.CodeNotFound, clientpb.CodeUnauthenticated, clientpb.CodeCrossOrigin, clientpb.CodeMediaType, clientpb.CodeMethodNotAllowed, clientpb.CodeClosed,
	}
	codes := []string{"of_a_later_release"}
	for _, row := range clientpb.Table {
		if !slices.Contains(outside, row.Code) {
			codes = append(codes, row.Code)
		}
	}
	for _, code := range codes {
		if retry := clientpb.RowOf(code).Retry; isFinal(engine.Code(code)) != (retry == clientpb.Return) {
			t.Errorf("isFinal(%q) = %v, but the client %v", code, isFinal(engine.Code(code)), retry)
		}
	}
}

func TestHowLongAShortageIsWaitedFor(t *testing.T) {
	t.Parallel()
	for first, want := range map[*engine.Error]error{engine.ErrNoRoom: engine.ErrNoRoom, engine.ErrMaybe: nil} {
		t.Run(string(first.Code), func(t *testing.T) {
			t.Parallel()
			tries := 0
			_, err := (&Node{retrying: t.Context()}).persist(t.Context(), true, func() error {
				switch tries++; tries {
				case 1:
					return first
				case 11: // the pauses before it are longer than shortageWithin
					return nil
				}
				return engine.ErrNoRoom
			})
			if !errors.Is(err, want) || tries < 3 {
				t.Errorf("after %d tries: %v", tries, err)
			}
		})
	}
}

func TestOverQuotaIsARefusal(t *testing.T) {
	text := fsm.Entry{Quota: 1}.CheckQuota(0, 2).Error()
	err := refused(text)
	if !errors.Is(err, fsm.ErrOverQuota) || !errors.Is(err, ErrRefused) || engine.HappenedOf(err) != engine.Yes || err.Error() != text {
		t.Errorf("got %#v", err)
	}
	if errors.Is(refused("no such account"), fsm.ErrOverQuota) {
		t.Error("every refusal is over the quota")
	}
}
