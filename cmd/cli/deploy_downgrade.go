package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/machine/versions"
)

// A departure is the version that a group leaves. A state remembers only the version that has written it last, so
// after a time on an older one, the next upgrade cannot tell that it has migrated that state before.
type departure struct {
	group string
	// version is that of fsm.Opened. It is "" if unknown.
	version string
	// back: the group returns to an earlier build, whose version is the older one even if versions have no order.
	back bool
}

// runningVersion returns "" if the group does not say. It serves only warnings, so it leaves most of the time to the upgrade.
func (t *target) runningVersion(ctx context.Context, group string) string {
	ctx, cancel := context.WithTimeout(ctx, t.timeout/4)
	defer cancel()
	s, _ := t.Group(group).Status(ctx)
	return leadingMachine(s).GetVersion()
}

// warnings returns what to say about a switch to a version. Once it is made, a revert would only undo that switch.
func (d departure) warnings(to string, isDryRun bool) []string {
	unordered := d.version != "" && to != "" && d.version != to && !versions.IsDowngrade(to, d.version)
	if !versions.IsDowngrade(d.version, to) && !(d.back && unordered) {
		return []string{}
	}
	otherwise := fmt.Sprintf("restore an earlier backup: see 'diarchy explain developing/rollback'. "+
		"'diarchy group revert %s' does not help now, because it would return to version %q", d.group, d.version)
	if isDryRun {
		otherwise = fmt.Sprintf("use 'diarchy group revert %s' instead, which restores the build and the data from before the last upgrade", d.group)
	}
	return []string{fmt.Sprintf("version %q gets data that version %q has written, so the next upgrade may run a migration again. "+
		"Make the migration skip converted data, or %s", to, d.version, otherwise)}
}

// refuse is the leader's check, for a dry run that has passed nodes of an earlier release.
func (d departure) refuse(to string) error {
	if err := versions.RefuseDowngrade(d.version, to); err != nil {
		return failedTrial(&client.Error{Code: pb.CodeInvalid, Happened: client.No, Message: err.Error() + "; nothing was changed"})
	}
	return nil
}

// guardOnEarlierNodes refuses a downgrade while a node on the request's way may ignore RefuseDowngrade. Only a started
// build tells its version for certain, so that costs a dry run.
func (d *deployment) guardOnEarlierNodes(ctx context.Context, from departure, machine string) error {
	if !d.upgrade.RefuseDowngrade || d.upgrade.DryRun || !versions.IsOrdered(from.version) {
		return nil
	}
	if v, err := d.t.Version(ctx); err == nil && slices.Contains(v.GetFeatures(), pb.FeatureRefuseDowngrade) {
		return nil
	}
	d.say("a node may run an earlier release: checking the version of %s with a dry run", buildName(machine))
	o := d.upgrade
	o.DryRun = true
	up, err := d.t.Group(d.group).UpgradeWith(ctx, machine, o)
	if client.CodeOf(err) == pb.CodeUnsupported { // a warning after the switch is all that is left
		return nil
	} else if err != nil {
		return failedTrial(err)
	}
	return from.refuse(up.GetVersion())
}

// withWarnings adds a line for each warning to a command's output.
func withWarnings(text string, warnings []string) string {
	for _, w := range warnings {
		text += "\nWARNING: " + w
	}
	return text
}
