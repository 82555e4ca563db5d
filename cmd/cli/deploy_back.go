package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

func (d *deployment) goBack(ctx context.Context, build string) error {
	machine, err := earlierBuild(d.group, d.have, build)
	if err != nil {
		return err
	}
	// A second --back without the name would undo this one, if it has happened.
	d.again = fmt.Sprintf("it with --back %s", buildName(machine))
	if err = d.change(ctx, machine); client.CodeOf(err) == pb.CodeInvalid {
		return fmt.Errorf("%w. To return to the state from before the last deploy too, see 'diarchy group revert %s'", err, d.group)
	}
	return err
}

// earlierBuild returns the machine that --back means: the named build, or else the one that ran last.
func earlierBuild(group string, have client.Programs, build string) (string, error) {
	if have.Machine == "" {
		return "", errNoGroup(group)
	}
	if build != "" {
		machine := machineOfBuild(build)
		if !slices.ContainsFunc(have.Programs, func(p client.Program) bool { return p.Machine == machine }) {
			return "", usagef("group %s has no build %q: 'diarchy deploy --history --group %[1]s' lists their whole names", group, build)
		}
		return machine, nil
	}
	var before client.Program
	for _, p := range have.Programs {
		if p.Machine != have.Machine && p.Until > before.Until {
			before = p
		}
	}
	if before.Machine == "" {
		return "", fmt.Errorf("the cluster has no earlier build of group %s: deploy its sources again, or change to a plugin block with 'diarchy group upgrade'", group)
	}
	// A deploy that has failed needs no undoing, and a script must not undo the one before it instead.
	if newest := have.Programs[len(have.Programs)-1]; newest.Machine != have.Machine && newest.Until == 0 {
		return "", fmt.Errorf("the newest build of group %s, %s, has never run, so there is nothing of it to undo; nothing was changed. To leave the running build %s, use --back %s",
			group, buildName(newest.Machine), buildName(have.Machine), buildName(before.Machine))
	}
	return before.Machine, nil
}

func errNoGroup(group string) error {
	return fmt.Errorf("no such group: %q; see 'diarchy group list'", group)
}
