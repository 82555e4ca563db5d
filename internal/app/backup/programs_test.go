package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/signed"
)

func (c *cluster) PutProgram(_ context.Context, _, _ string, r io.Reader) (service.ProgramReport, error) {
	b, err := programs.Read(r)
	if err != nil {
		return service.ProgramReport{}, err
	}
	var whole bytes.Buffer
	_, err = b.WriteTo(&whole)
	c.programs[b.Machine()] = whole.Bytes()
	return service.ProgramReport{}, err
}

func (c *cluster) GetProgram(_ context.Context, _, machine string, w io.Writer) error {
	if c.programs[machine] == nil {
		return engine.ErrConflict.Because("no node has it")
	}
	_, err := w.Write(c.programs[machine])
	return err
}

// run makes the group "orders" run a program.
func (c *cluster) run(program string) string {
	bundle, machine := signed.Key("ann").Bundle("orders", "1", program)
	c.programs[machine], c.groups["orders"].Machine = bundle, machine
	return machine
}

func TestBackupHasTheProgramThatWroteIt(t *testing.T) {
	old := newCluster("orders")
	old.run("first")
	var second string
	old.onBackup = func(group string) {
		if group == "orders" {
			second = old.run("second")
		}
	}
	var buf bytes.Buffer
	if err := mustSave(t, old, &buf, SaveOptions{}).Missing(); err != nil {
		t.Fatal(err)
	}
	configured := newCluster()
	configured.add("orders", "")
	for _, c := range []*cluster{newCluster(), configured} {
		out, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), RestoreOptions{TempDir: t.TempDir()})
		if err != nil || results(out) != "system restored, orders restored" || c.groups["orders"].Machine != second || c.state("orders") != "state of orders" {
			t.Errorf("got %v, %v; orders is %+v", out, err, c.groups["orders"])
		}
	}
}

// guardedCluster answers a restore of the system group as a node does: it asks for --access, and then for a program.
type guardedCluster struct {
	*cluster
	needs string
}

func (c guardedCluster) Restore(ctx context.Context, group string, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	switch {
	case group == service.SystemGroup && o.Access == nil:
		return service.SnapshotReport{}, engine.ErrConflict.Because("add --access")
	case c.programs[c.needs] == nil:
		return service.SnapshotReport{}, engine.ErrInvalid.Because("the program is not deployed")
	}
	return c.cluster.Restore(ctx, group, r, o)
}

func TestRefusedRestoreDeploysNothing(t *testing.T) {
	old := newCluster("orders")
	c := guardedCluster{newCluster(), old.run("first")}
	var buf bytes.Buffer
	mustSave(t, old, &buf, SaveOptions{})
	o := RestoreOptions{TempDir: t.TempDir()}
	_, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), o)
	if !errors.Is(err, engine.ErrConflict) || len(c.programs) > 0 {
		t.Errorf("without --access: %v, and the cluster has %d programs", err, len(c.programs))
	}
	o.Access = new(true)
	out, err := Restore(t.Context(), c, bytes.NewReader(buf.Bytes()), o)
	if err != nil || results(out) != "system restored, orders restored" {
		t.Errorf("with --access: %v, %v", out, err)
	}
}

func TestDataIsSavedWithoutItsProgram(t *testing.T) {
	c := newCluster("orders")
	delete(c.programs, c.run("lost"))
	sum := mustSave(t, c, io.Discard, SaveOptions{})
	if err := sum.Missing(); err == nil || !strings.Contains(err.Error(), "the program of group orders") || sum.Saved[1].Bytes == 0 {
		t.Errorf("%v, %+v", err, sum.Saved)
	}
}
