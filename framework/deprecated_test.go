package framework_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestDeprecatedMethodsOfNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.tune = (&offers{}).tune
		n, ctx := r.form(1)[0], r.ctx(time.Minute)
		var s interface {
			service.Service
			service.EmptyRestorer
		} = n.Node
		want := func(what string, err, kind error) {
			t.Helper()
			if !errors.Is(err, kind) {
				t.Errorf("%s: got %v, expected %v", what, err, kind)
			}
		}
		_, err := s.CreateGroup(ctx, service.GroupSpec{Name: "notes", Machine: "plugin:notes", Replicas: 1})
		want("CreateGroup", err, nil)
		r.propose(n, "notes", "one")
		last := r.propose(n, "notes", "two").Token.Number
		if number, err := s.WaitIndex(ctx, "notes", last-1); err != nil || number != last {
			t.Errorf("WaitIndex: %d, %v", number, err)
		}
		if err := s.Tail(ctx, "notes", last, func(e service.TailEntry) error { return errors.New(string(e.Data)) }); err == nil || err.Error() != "two" {
			t.Errorf("Tail: %v", err)
		}
		var archive bytes.Buffer
		_, err = s.Backup(ctx, "notes", &archive)
		want("Backup", err, nil)
		_, err = s.RestoreEmpty(ctx, "notes", bytes.NewReader(archive.Bytes()))
		want("RestoreEmpty", err, engine.ErrConflict)
		_, err = s.RestoreBackup(ctx, "notes", &archive)
		want("RestoreBackup", err, nil)
		want("OpenSession", s.OpenSession(ctx, "notes", service.SessionID{1}, service.SessionOptions{Owner: 7}), nil)
		want("CloseSession", s.CloseSession(ctx, "notes", service.SessionID{1}), nil)
		want("Resolve", s.Resolve(ctx, "notes", service.Resolution{At: 1, Skip: true}), engine.ErrConflict)
		if rep, err := s.Upgrade(ctx, "notes", "plugin:notes@2"); err != nil || rep.Version != "2" {
			t.Errorf("Upgrade: %+v, %v", rep, err)
		}
	})
}
