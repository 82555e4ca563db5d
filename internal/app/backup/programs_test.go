package backup

import (
	"bytes"
	"context"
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

func TestDataIsSavedWithoutItsProgram(t *testing.T) {
	c := newCluster("orders")
	delete(c.programs, c.run("lost"))
	sum := mustSave(t, c, io.Discard, SaveOptions{})
	if err := sum.Missing(); err == nil || !strings.Contains(err.Error(), "the program of group orders") || sum.Saved[1].Bytes == 0 {
		t.Errorf("%v, %+v", err, sum.Saved)
	}
}
