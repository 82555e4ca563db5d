package server

import (
	"context"
	"encoding/base64"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

const card = "CARD-4111"

// telling is a node whose machine quotes users' data wherever it can.
type telling struct{ *fakeRules }

func (n telling) LocalStatus(group string) (service.ReplicaStatus, error) {
	r, err := n.fakeRules.LocalStatus(group)
	r.Err, r.Machine.State, r.Machine.Err, r.Machine.Lost = card, "down", card, card
	r.Machine.Upgrade, r.Machine.Halted = &service.UpgradeStatus{Err: card}, &service.HaltedCommand{Cause: card}
	r.Machine.Timers.Failure, r.Machine.Kept = card, &service.KeptStatus{Err: card}
	r.Machine.NoticeFailure, r.Usage.KeysCaller = card, card
	r.States = service.StateStatus{Damage: card, Result: service.StateResult{Finding: card, Err: card}}
	r.ArchiveLag, r.ArchiveCheck = &service.ArchiveLag{Cause: card}, &service.ArchiveCheck{Fault: card}
	r.Machine.SnapshotFailure = &service.SnapshotFailure{Cause: card}
	r.LastSkip = &service.SkippedCommand{Exception: card}
	r.Leaderships = []service.Leadership{{Why: card}}
	return r, err
}

func (n telling) GroupStatus(_ context.Context, group string) (service.GroupStatus, error) {
	r, err := n.LocalStatus(group)
	return service.GroupStatus{
		Replicas: []service.ReplicaStatus{r}, Problems: []string{card}, Health: service.GroupHealth{Problems: []service.Problem{{Text: card}}},
	}, err
}

func (n telling) Unready(context.Context, service.Question) []string {
	r, _ := n.LocalStatus("orders")
	return each(health.Unready(&r), func(text string) string { return "group orders: " + text })
}

func (telling) ClusterHealth(context.Context) (h service.ClusterHealth, _ error) { return h, nil }

func (telling) Query(context.Context, string, service.ReadQuery) (service.Answer, error) {
	return service.Answer{}, engine.ErrGroupDown.Because(card)
}

func (n telling) QueryAsync(ctx context.Context, group string, queries []service.ReadQuery, done func(int, service.Answer, error)) {
	servertest.QueryEach(ctx, n, group, queries, done)
}

func (telling) WaitAfter(context.Context, string, service.Token) (service.Token, error) {
	return service.Token{}, engine.ErrMachineDown.Because(card)
}

func (telling) OpenSession(context.Context, string, service.SessionID, service.SessionOptions) error {
	return engine.ErrMachineDown.Because(card)
}

func (telling) CloseSession(context.Context, string, service.SessionID, service.Owner) error {
	return engine.ErrGroupDown.Because(card)
}

func TestAMachinesTextNeedsTheRightToItsGroup(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
	grant := func(name, groups, keys string) service.Grant {
		return service.Grant{Name: name, Token: hashOf(name), Rules: []service.AccessRule{{Right: service.MayWrite, Groups: groups, Keys: keys}}}
	}
	rules.set(grant("whole", "orders", ""), grant("keys", "orders", "a/"), grant("other", "stock", ""))
	guarded, open := newServer(t, Config{Service: telling{rules}, AdminToken: "admin"}), newServer(t, Config{Service: telling{&fakeRules{Node: rules.Node}}})
	for _, line := range []string{
		"GET /readyz", "GET /readyz/clients", "GET /readyz/restart", "GET /readyz/terminate", "GET /v1/groups/orders", "GET /v1/groups/orders?local",
		"GET /v1/groups/orders/kv/a/1?index=1", `POST /diarchy.v1.Diarchy/WaitIndex {"group":"orders"}`,
		`POST /diarchy.v1.Diarchy/Query {"group":"orders","data":"` + base64.StdEncoding.EncodeToString(kv.GetQuery("a/1")) + `"}`,
		`POST /diarchy.v1.Diarchy/GroupStatus {"group":"orders"}`, `POST /diarchy.v1.Diarchy/GroupStatus {"group":"orders","local":true}`,
		`POST /diarchy.v1.Diarchy/OpenSession {"group":"orders","session":"AQEBAQEBAQEBAQEBAQEBAQ=="}`,
		`POST /diarchy.v1.Diarchy/CloseSession {"group":"orders","session":"AQEBAQEBAQEBAQEBAQEBAQ=="}`,
	} {
		ask := func(s *Server, token string) string {
			parts := strings.Split(line+" ", " ")
			r, w := httptest.NewRequest(parts[0], parts[1], strings.NewReader(parts[2])), httptest.NewRecorder()
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set("Authorization", "Bearer "+token)
			s.ServeHTTP(w, r)
			return w.Body.String()
		}
		for token, sees := range map[string]bool{"": false, "wrong": false, "other": false, "keys": false, "whole": true, "admin": true} {
			if got := ask(guarded, token); strings.Contains(got, card) != sees {
				t.Errorf("%s with the token %q: %s", line, token, got)
			}
		}
		if got := ask(open, ""); !strings.Contains(got, card) {
			t.Errorf("%s on a node without tokens: %s", line, got)
		}
		if !strings.Contains(line, "readyz") {
			continue
		}
		for token, sees := range map[string]bool{"": false, "wrong": false, "other": false, "keys": true} {
			got := ask(guarded, token)
			if strings.Contains(got, "orders") != sees || strings.Contains(got, "the machine is down") != sees || !strings.Contains(got, "not_ready") {
				t.Errorf("%s with the token %q: %s", line, token, got)
			}
		}
	}
}
