package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
)

// upgradesMax is how often a group may be upgraded while it is saved.
const upgradesMax = 3

// fetchDeployed is fetch for a group with a deployed program, which it first puts into the backup. If the group
// is upgraded meanwhile, it begins again, because the former program may not read the archive.
func (s *saver) fetchDeployed(ctx context.Context, g service.GroupInfo) (r GroupResult, _ error) {
	for range upgradesMax {
		g.Machine = s.machineOf(ctx, g)
		program := GroupResult{Error: "it runs " + g.Machine + " now"}
		if service.IsDeployed(g.Machine) {
			program = s.spoolFrom(ctx, g.Name, func(ctx context.Context, w io.Writer) (service.SnapshotReport, error) {
				return service.SnapshotReport{}, s.GetProgram(ctx, g.Name, g.Machine, w)
			})
		}
		if program.Error == "" {
			if err := s.put(programPrefix+g.Name+"/"+strings.TrimPrefix(g.Machine, service.DeployedPrefix), program.Bytes, s.spool); err != nil {
				return r, err
			}
		}
		r = s.fetch(ctx, g.Name)
		if r.NoProgram = program.Error; s.machineOf(ctx, g) == g.Machine {
			return r, nil
		}
	}
	r.NoProgram = "the group was upgraded again and again"
	return r, nil
}

// machineOf returns what a group's leader runs, or else what the group is known to run.
func (s *saver) machineOf(ctx context.Context, g service.GroupInfo) string {
	status, _ := s.GroupStatus(ctx, g.Name)
	for _, r := range status.Replicas {
		if r.Node == status.Leader && r.Machine.Machine != "" {
			return r.Machine.Machine
		}
	}
	return g.Machine
}

// savedPrograms has the programs of a backup in one temporary file: for each group, the last.
type savedPrograms struct {
	spool   *os.File
	end     int64
	byGroup map[string]savedProgram
}

type savedProgram struct {
	machine      string
	offset, size int64
}

func (p *savedPrograms) add(group, machine string, bundle io.Reader) error {
	n, err := io.Copy(p.spool, bundle)
	p.byGroup[group] = savedProgram{machine, p.end, n}
	p.end += n
	return err
}

// deploy gives a group the program of a group in the backup, if that has one and it is the group's machine.
// The nodes check it as in any deploy.
func (r *restorer) deploy(ctx context.Context, from string, to service.GroupSpec) error {
	saved, has := r.programs.byGroup[from]
	if !has || saved.machine != to.Machine {
		return nil
	}
	b, err := programs.Read(io.NewSectionReader(r.programs.spool, saved.offset, saved.size))
	if err == nil && b.Machine() != saved.machine {
		err = fmt.Errorf("%w: it has %s in place of %s", ErrDamaged, b.Machine(), saved.machine)
	}
	if err == nil && r.Sign != nil {
		b.Head, err = r.Sign(b.Head)
	}
	if err != nil {
		return err
	}
	rep, err := r.PutProgram(ctx, to.Name, "", b.Reader())
	if errors.Is(err, engine.ErrDenied) && r.Sign == nil {
		return fmt.Errorf("%w. If you know that key and still trust what it has signed, allow it in a file for --signers, and sign again with --key", err)
	}
	for node, why := range rep.Refused {
		if err == nil && len(rep.Nodes) < to.Replicas {
			return fmt.Errorf("node %s rejected the build: %s", node, why)
		}
	}
	return err
}

// deployMissing gives their programs to the groups that the system group's backup will create. A failure shows
// when its group is restored.
func (r *restorer) deployMissing(ctx context.Context) {
	for _, g := range r.groups {
		if _, has := r.programs.byGroup[g.Name]; !has {
			continue
		}
		if _, err := r.GroupStatus(ctx, g.Name); errors.Is(err, engine.ErrNoSuchGroup) {
			_ = r.deploy(ctx, g.Name, g.GroupSpec)
		}
	}
}
