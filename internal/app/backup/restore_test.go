package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func results(out []Outcome) string {
	var s []string
	for _, o := range out {
		s = append(s, o.Name+" "+o.Result)
	}
	return strings.Join(s, ", ")
}

// TestLeaderThatHasJustStarted: a new leader reports command number 0 while it executes its log.
// Its group must not count as a group without data. Otherwise a restore would replace the group's
// data, and Schedule would skip the backup.
func TestLeaderThatHasJustStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster("orders")
		var buf bytes.Buffer
		mustSave(t, c, &buf, SaveOptions{})
		c.groups["orders"].state, c.groups["orders"].starting = "newer", 3
		if (&Schedule{Cluster: c}).isEmpty(t.Context()) {
			t.Error("the cluster counts as empty")
		}
		out, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), RestoreOptions{TempDir: t.TempDir()})
		if err != nil || results(out) != "system restored, orders kept" || c.state("orders") != "newer" {
			t.Errorf("got %s, %v; orders has %q", results(out), err, c.state("orders"))
		}
	})
}

// TestWriteDuringRestore: a group without data gets a write after Restore has looked at the
// group. The restore must keep this write.
func TestWriteDuringRestore(t *testing.T) {
	old, c := newCluster("orders"), newCluster()
	var buf bytes.Buffer
	mustSave(t, old, &buf, SaveOptions{})
	c.onRestore = func(group string) { c.groups[group].state, c.groups[group].number = "newer", 1 }
	out, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), RestoreOptions{TempDir: t.TempDir()})
	if err != nil || results(out) != "system restored, orders kept" || c.state("orders") != "newer" {
		t.Errorf("got %v, %v; orders has %q", out, err, c.state("orders"))
	}
}

// TestBackupDuringVerify: a backup that is taken during Verify has the temporary groups in its
// catalogue, but a restore must not create them.
func TestBackupDuringVerify(t *testing.T) {
	scratch := catalogue.ScratchPrefix + "abcdefgh"
	old, c := newCluster("orders", scratch), newCluster()
	var buf bytes.Buffer
	mustSave(t, old, &buf, SaveOptions{})
	c.created = []string{"orders", scratch}
	out, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), RestoreOptions{TempDir: t.TempDir()})
	if err != nil || results(out) != "system restored, orders restored" || out[0].Why != "created orders" {
		t.Errorf("got %v, %v", out, err)
	}
	if c.state(scratch) != "no such group" {
		t.Error("the temporary group is left")
	}
}

// TestRestore restores a lost cluster, in two attempts and without one of its plugins.
func TestRestore(t *testing.T) { synctest.Test(t, restoreInSteps) }

func restoreInSteps(t *testing.T) {
	old := newCluster("a", "b", "c", "d")
	old.groups["d"].Machine = "plugin:d"
	var buf bytes.Buffer
	mustSave(t, old, &buf, SaveOptions{})
	file := bytes.NewReader(buf.Bytes())
	c := newCluster()
	restore := func(ctx context.Context, o RestoreOptions) []Outcome {
		t.Helper()
		o.TempDir = t.TempDir()
		out, err := Restore(ctx, c, file, o)
		if err != nil && ctx.Err() == nil {
			t.Fatal(err)
		}
		return out
	}

	ctx, cancel := context.WithCancel(t.Context())
	restore(ctx, RestoreOptions{Done: func(o Outcome) {
		if o.Name == "a" {
			cancel()
		}
	}})
	if c.state("a") != "state of a" || c.state("c") != "no such group" {
		t.Fatalf("after the interruption: a has %q, c has %q", c.state("a"), c.state("c"))
	}
	out := restore(t.Context(), RestoreOptions{})
	if got, want := results(out), "system restored, a kept, b restored, c restored, d failed"; got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
	if err := errorsOf(out); err == nil || !strings.Contains(err.Error(), `group d: machine "plugin:d" is not here; if this node lacks the plugin`) {
		t.Errorf("error %v", err)
	}
	if !c.access || c.state("b") != "state of b" {
		t.Errorf("access rules restored: %v, b has %q", c.access, c.state("b"))
	}
}

// TestRestoreSomeGroups restores one group of a living cluster.
func TestRestoreSomeGroups(t *testing.T) {
	old := newCluster("a", "b", "lost")
	old.groups["lost"].err = engine.ErrNoQuorum
	var buf bytes.Buffer
	mustSave(t, old, &buf, SaveOptions{})
	c := newCluster("a", "b")
	c.groups["a"].state, c.groups["b"].state = "new a", "new b"
	for _, step := range []struct {
		o         RestoreOptions
		want, has string
	}{
		{RestoreOptions{Only: []string{"a"}}, "a kept", "new a"},
		{RestoreOptions{Only: []string{"a"}, Replace: []string{"a"}}, "a restored", "state of a"},
		{RestoreOptions{Only: []string{"lost"}}, "lost failed", "state of a"},
	} {
		step.o.TempDir = t.TempDir()
		out, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), step.o)
		if results(out) != step.want || err != nil || c.state("a") != step.has {
			t.Errorf("got %s, %v, a has %q; want %s", results(out), err, c.state("a"), step.want)
		}
	}
	if c.access || c.state("b") != "new b" {
		t.Errorf("other groups were changed: system %v, b has %q", c.access, c.state("b"))
	}
	_, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), RestoreOptions{Only: []string{"nope"}})
	if err == nil || !strings.Contains(err.Error(), `no group "nope"`) {
		t.Errorf("a group that is not there: %v", err)
	}
}

// TestDamagedFileChangesNothing: the whole file is checked before the first group is
// restored.
func TestDamagedFileChangesNothing(t *testing.T) {
	var buf bytes.Buffer
	mustSave(t, newCluster("a", "b"), &buf, SaveOptions{})
	c := newCluster()
	bad := buf.Bytes()[:buf.Len()-1500]
	if _, err := Restore(t.Context(), c, bytes.NewReader(bad), RestoreOptions{TempDir: t.TempDir()}); err == nil {
		t.Error("no error")
	}
	groups, _ := c.Groups(t.Context())
	if len(groups) != 1 || c.access || slices.Contains([]string{"state of a"}, c.state("a")) {
		t.Errorf("the cluster was changed: %v", groups)
	}
}

// errorsOf joins the reasons of all groups that failed.
func errorsOf(out []Outcome) error {
	var errs []error
	for _, o := range out {
		if o.Result == Failed {
			errs = append(errs, fmt.Errorf("group %s: %s", o.Name, o.Why))
		}
	}
	return errors.Join(errs...)
}

// TestRestoreIntoOlderVersion: the new cluster has the group already, with the machine that it had
// before an upgrade.
func TestRestoreIntoOlderVersion(t *testing.T) {
	const saved = "state of orders"
	for name, c := range map[string]struct {
		wrote, data            string
		options                RestoreOptions
		result, machine, state string
	}{
		"an empty group changes its machine": {"builtin:kv", "", RestoreOptions{}, Restored, "builtin:kv", saved},
		"the nodes lack that machine":        {"plugin:new", "", RestoreOptions{}, Failed, oldMachine, ""},
		"a group with data is left alone":    {"builtin:kv", "newer", RestoreOptions{Replace: []string{"orders"}}, Failed, oldMachine, "newer"},
		"the operator insists":               {"builtin:kv", "", RestoreOptions{AnyVersion: true}, Restored, oldMachine, saved},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				lost, fresh := newCluster("orders"), newCluster()
				lost.groups["orders"].Machine = c.wrote
				g := fresh.add("orders", c.data)
				g.Machine, c.options.TempDir = oldMachine, t.TempDir()
				var buf bytes.Buffer
				mustSave(t, lost, &buf, SaveOptions{})
				out, err := Restore(t.Context(), fresh, bytes.NewReader(buf.Bytes()), c.options)
				if err != nil || results(out) != "system restored, orders "+c.result || g.Machine != c.machine || g.state != c.state {
					t.Fatalf("got %v, %v; the group runs %s with %q", out, err, g.Machine, g.state)
				}
				if c.result == Failed && !strings.Contains(out[1].Why, "--any-version") {
					t.Errorf("the reason does not name the flag: %s", out[1].Why)
				}
				if stays := strings.Contains(out[1].Why, "still runs "+oldMachine); stays != (c.result == Restored && c.machine == oldMachine) {
					t.Errorf("it runs %s: %s", g.Machine, out[1].Why)
				}
				if destroy := strings.Contains(out[1].Why, "destroy"); destroy != (c.result == Failed && c.data == "") {
					t.Errorf("its data is %q: %s", c.data, out[1].Why)
				}
			})
		})
	}
}

// TestQuotaIsRestored: a group gets the backup's quota and limits, unless it has data.
func TestQuotaIsRestored(t *testing.T) {
	old, c := newCluster("missing", "empty", "replaced"), newCluster("replaced")
	c.add("empty", "")
	for _, g := range old.groups {
		g.Quota, g.Limits.KeySeconds = 1000, 1000
	}
	var buf bytes.Buffer
	mustSave(t, old, &buf, SaveOptions{})
	if _, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), RestoreOptions{TempDir: t.TempDir(), Replace: []string{"replaced"}}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int64{"missing": 1000, "empty": 1000, "replaced": 0} {
		if got := c.groups[name]; got.Quota != want || got.Limits.KeySeconds != int(want) {
			t.Errorf("group %s has the quota %d and the limits %+v, want %d", name, got.Quota, got.Limits, want)
		}
	}
}
