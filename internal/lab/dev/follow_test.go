package dev

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

func TestTheRunsOwnDataIsNoSave(t *testing.T) {
	project, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	if err := errors.Join(os.Mkdir(filepath.Join(project, "data"), 0o700), os.Symlink(project, link)); err != nil {
		t.Skip(err) // Windows may not allow links
	}
	r := &Run{Dir: filepath.Join(link, "data"), Project: &Project{Paths: []string{link}}}
	for file, isSave := range map[string]bool{"data/log": false, "machine.py": true} {
		before := r.stamp()
		if err := os.WriteFile(filepath.Join(project, file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if (r.stamp() != before) != isSave {
			t.Errorf("%s counts as a save: %t", file, !isSave)
		}
	}
}

func TestSaveBehindALinkCounts(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"shop/node_modules/@own", "shop/node_modules/.pnpm/zod", "shop/node_modules/plain", "prices", "fees"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{
		"shop/prices": "../prices", "prices/circle": "../shop", "shop/node_modules/@own/fees": "../../../fees", "shop/node_modules/zod": ".pnpm/zod",
	} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Skip(err)
		}
	}
	r := &Run{Dir: t.TempDir(), Project: &Project{Paths: []string{filepath.Join(dir, "shop")}}}
	for file, isSave := range map[string]bool{
		"prices/tea.py": true, "fees/index.ts": true, "shop/node_modules/zod/a.js": false, "shop/node_modules/plain/a.js": false, "prices/.swp": false,
	} {
		before := r.stamp()
		if err := os.WriteFile(filepath.Join(dir, file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if (r.stamp() != before) != isSave {
			t.Errorf("%s counts as a save: %t", file, !isSave)
		}
	}
}

func TestEditedStepShowsItsDifference(t *testing.T) {
	r := &Run{Project: &Project{HasKey: true}}
	refusal := errors.New("n1: migration 1 has changed since the state ran it: put it back, and add a new step. " +
		"It was: create table t (ä int) It is now: create table t (ä text)")
	const want = `shop goes on with its version, and not the present files: n1: migration 1 has changed since the state ran it
  - create table t (ä int)
  + create table t (ä text)
                      ^
  to keep the state, put the step back and add a new one; or press r to start afresh with the edited step
`
	if got := r.refusalText("shop", refusal); got != want {
		t.Errorf("got\n%s", got)
	}
	if got := r.refusalText("shop", errors.New("it is broken")); !strings.Contains(got, "or press r to start afresh") {
		t.Errorf("got\n%s", got)
	}
}

func TestGroupSettlesUnderLoad(t *testing.T) {
	isSettled := settled()
	for _, c := range []struct {
		id            string
		applied, last uint64
		want          bool
	}{{"old", 90, 100, false}, {"old", 99, 110, false}, {"old", 100, 120, true}, {"new", 1, 5, false}, {"new", 5, 9, true}} {
		err := isSettled(&pb.GroupStatusResponse{Info: &pb.GroupInfo{Id: c.id}, Leader: "a", Replicas: []*pb.ReplicaStatus{
			{Node: "a", Reachable: true, Applied: c.applied, Last: c.last, Machine: &pb.MachineStatus{State: "running"}},
		}})
		if (err == nil) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
