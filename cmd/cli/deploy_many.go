package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
)

// rolloutWidth is how many groups are upgraded at once. Each has a second machine on its nodes meanwhile.
const rolloutWidth = 4

// isPattern reports whether --group stands for all groups with a prefix, as in an access rule.
func isPattern(group string) bool {
	prefix, is := strings.CutSuffix(group, "*")
	return is && (prefix == "" || service.ValidName(prefix+"a") == nil)
}

// What has become of a group in a rollout.
const (
	groupNotBegun  = "not_begun"
	groupUpgraded  = "upgraded"
	groupTried     = "tried"
	groupUnchanged = "unchanged"
	groupDestroyed = "destroyed"
	groupFailed    = "failed"
)

// A rolloutGroup is one group of a rollout, and its row in the output for JSON.
type rolloutGroup struct {
	Group  string `json:"group"`
	From   string `json:"from"` // its machine when it was listed
	Result string `json:"result"`
	// Report is what a deploy to this group alone prints.
	Report json.RawMessage `json:"report,omitempty"`
	Error  any             `json:"error,omitempty"`
	err    error
}

// A rollout is a deploy to all groups of a pattern. It keeps nothing between runs: a second run finds out from the
// groups what is left to do.
type rollout struct {
	*deployment
	groups []*rolloutGroup

	// These are set before the first group begins. Without a bundle, the cluster has the build.
	machine string
	bundle  func() programs.Bundle

	mu     sync.Mutex // also for the output
	holder string     // the group that has got the build last
}

// checkMany refuses the flags that make sense for one group only.
func (f *deployFlags) checkMany(cmd *cobra.Command, arg string) error {
	for _, flag := range slices.Concat(f.forNewGroups, []string{"history", "sign-again", "accept-from"}) {
		if cmd.Flags().Changed(flag) {
			return usagef("--%s is for a single group, and --group %s is a pattern of groups that exist", flag, f.group)
		}
	}
	if f.back && arg == "" {
		return usagef("with a pattern of groups, --back needs BUILD: 'diarchy deploy --history' lists those of a group")
	}
	return nil
}

func (d *deployment) rollOut(ctx context.Context, arg string) error {
	r := &rollout{deployment: d}
	groups, err := r.list(ctx)
	if err != nil {
		return err
	}
	if len(groups) == 0 {
		return fmt.Errorf("no group that you may read matches %s: deploy to one by its name first", d.group)
	}
	prepare := r.makeBuild
	if d.back {
		prepare = r.findBuild
	}
	if err := prepare(ctx, groups, arg); err != nil {
		return err
	}
	if err := r.checkProgram(groups); err != nil {
		return err
	}
	r.run(ctx, groups)
	if r.firstFailure() == nil { // a sign-up may have copied the old build meanwhile
		if groups, err = r.list(ctx); err == nil {
			err = r.checkProgram(groups)
		}
		if err == nil {
			r.run(ctx, groups)
		}
	}
	return cmp.Or(r.summarize(), err)
}

// list returns the groups of the pattern that it has not returned before. It asks for the nodes, because a token
// for some groups may not list all groups.
func (r *rollout) list(ctx context.Context) (groups []*rolloutGroup, _ error) {
	limited, cancel := context.WithTimeout(ctx, r.t.timeout)
	defer cancel()
	nodes, err := r.t.Nodes(limited)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, n := range nodes {
		names = append(names, n.GetGroups()...)
	}
	slices.Sort(names)
	pattern := service.AccessRule{Groups: r.group}
	for _, name := range slices.Compact(names) {
		known := slices.ContainsFunc(r.groups, func(g *rolloutGroup) bool { return g.Group == name })
		if known || name == service.SystemGroup || !pattern.Covers(name) {
			continue
		}
		machine, err := r.machineOf(ctx, name)
		if client.CodeOf(err) == pb.CodeNoSuchGroup {
			continue
		} else if err != nil {
			return nil, fmt.Errorf("group %s: %w", name, err)
		}
		groups = append(groups, &rolloutGroup{Group: name, From: machine, Result: groupNotBegun})
	}
	return groups, nil
}

func (r *rollout) machineOf(ctx context.Context, group string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, r.t.timeout)
	defer cancel()
	s, err := r.t.Group(group).Status(ctx)
	return s.GetInfo().GetSpec().GetMachine(), err
}

func (r *rollout) makeBuild(ctx context.Context, groups []*rolloutGroup, path string) error {
	first := r.forGroup(groups[0].Group, io.Discard)
	if err := first.look(ctx); err != nil {
		return err
	}
	b, _, err := r.prepare(ctx, path, first.have) // checkProgram allows only the name that the groups have
	if err != nil {
		return err
	}
	r.machine, r.bundle = b.Machine(), b.bundle
	return nil
}

// findBuild looks for a group that has a build. Those that were created after it lack it.
func (r *rollout) findBuild(ctx context.Context, groups []*rolloutGroup, build string) error {
	for _, g := range groups {
		one := r.forGroup(g.Group, io.Discard)
		if err := one.look(ctx); err != nil {
			return err
		}
		if machine, err := earlierBuild(g.Group, one.have, build); err == nil {
			r.machine, r.holder = machine, g.Group
			return nil
		}
	}
	return usagef("no group of %s has the build %q: 'diarchy deploy --history' lists the whole names for a group", r.group, build)
}

// checkProgram keeps a pattern that is too wide from replacing other programs.
func (r *rollout) checkProgram(groups []*rolloutGroup) error {
	for _, g := range groups {
		if name := programs.NameOf(r.machine); programs.NameOf(g.From) != name {
			return fmt.Errorf("%s also matches group %s, which runs %s and not %s: use a longer prefix, or deploy to that group by its name",
				r.group, g.Group, buildName(g.From), name)
		}
	}
	return nil
}

// run upgrades one group alone, and then the others. After a failure none begins, but in a dry run, which is for
// finding all that would fail.
func (r *rollout) run(ctx context.Context, groups []*rolloutGroup) {
	r.groups = append(r.groups, groups...)
	var due, have []*rolloutGroup
	for _, g := range groups {
		if g.From == r.machine {
			have = append(have, g)
		} else {
			due = append(due, g)
		}
	}
	groups = append(due, have...) // so that the first is a real test
	var running sync.WaitGroup
	defer running.Wait()
	places := make(chan struct{}, rolloutWidth)
	alone := true
	for _, g := range groups {
		places <- struct{}{}
		if r.firstFailure() != nil && (!r.upgrade.DryRun || r.lastHolder() == "" || ctx.Err() != nil) {
			return
		}
		out := new(bytes.Buffer)
		one := r.forGroup(g.Group, out)
		running.Go(func() {
			r.finish(g, one, out, r.change(ctx, one))
			<-places
		})
		if alone {
			running.Wait()
			alone = g.Result == groupDestroyed
		}
	}
}

// forGroup returns a deploy to one group, with the same flags. Its progress is shown with the group's name.
func (r *rollout) forGroup(group string, out io.Writer) *deployment {
	flags, cmd := *r.deployFlags, new(cobra.Command)
	flags.group = group
	cmd.Flags().AddFlagSet(r.cmd.Flags())
	cmd.SetOut(out)
	cmd.SetErr(groupLines{r, group})
	return &deployment{deployFlags: &flags, cmd: cmd, t: r.t, wasSigned: r.wasSigned}
}

// groupLines takes whole lines.
type groupLines struct {
	r     *rollout
	group string
}

func (w groupLines) Write(p []byte) (int, error) {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	for line := range strings.Lines(string(p)) {
		fmt.Fprintf(w.r.cmd.ErrOrStderr(), "%s: %s", w.group, line)
	}
	return len(p), nil
}

func (r *rollout) change(ctx context.Context, one *deployment) (err error) {
	if one.have.Machine, err = r.machineOf(ctx, one.group); err != nil {
		return err
	}
	if err := r.supply(ctx, one); err != nil {
		return err
	}
	return one.change(ctx, r.machine)
}

// supply gives a group the build, also if it runs it: the signature may be new. Only the first gets it from here.
func (r *rollout) supply(ctx context.Context, one *deployment) (err error) {
	holder := r.lastHolder()
	if holder != "" {
		err = r.t.needing(ctx, leaderOfGroup(service.SystemGroup), wait{patience: r.t.given}, func(ctx context.Context) error {
			_, err := r.t.Group(one.group).CopyProgram(ctx, holder, r.machine)
			return err
		})
	}
	if r.bundle != nil && holder == "" {
		_, err = one.send(ctx, r.bundle())
	}
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.holder = one.group
	}
	return err
}

func (r *rollout) lastHolder() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.holder
}

// finish notes the end of a group's deploy, which has printed "out".
func (r *rollout) finish(g *rolloutGroup, one *deployment, out *bytes.Buffer, err error) {
	if jsonOutput(one.cmd) {
		g.Report = out.Bytes()
	} else {
		_, _ = out.WriteTo(one.cmd.ErrOrStderr())
	}
	if errors.As(err, new(*silent)) {
		err = errors.New("the trial has found faults")
	}
	if err != nil && !jsonOutput(one.cmd) {
		one.say("%v", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case client.CodeOf(err) == pb.CodeNoSuchGroup:
		g.Result = groupDestroyed
	case err != nil:
		g.Result, g.Error, g.err = groupFailed, errorJSON(err), err
	case one.have.Machine == r.machine:
		g.Result = groupUnchanged
	case r.upgrade.DryRun:
		g.Result = groupTried
	default:
		g.Result = groupUpgraded
	}
}

func (r *rollout) firstFailure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, g := range r.groups {
		if g.err != nil {
			return fmt.Errorf("group %s: %w", g.Group, g.err)
		}
	}
	return nil
}

// summarize prints the outcome, and returns the first failure.
func (r *rollout) summarize() error {
	names := map[string][]string{}
	for _, g := range r.groups {
		names[g.Result] = append(names[g.Result], g.Group)
	}
	var parts []string
	for _, p := range [][2]string{
		{groupUpgraded, "upgraded"}, {groupTried, "tried"}, {groupUnchanged, "had it already"}, {groupDestroyed, "destroyed meanwhile"},
		{groupFailed, "failed (" + strings.Join(names[groupFailed], ", ") + ")"}, {groupNotBegun, "not begun"},
	} {
		if n := len(names[p[0]]); n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, p[1]))
		}
	}
	text := fmt.Sprintf("%s on %s: %s", buildName(r.machine), countOf(len(r.groups), "group"), strings.Join(parts, ", "))
	failure := r.firstFailure()
	if r.upgrade.DryRun {
		text += "; nothing was changed"
	} else if failure != nil {
		text += "; a second run goes on with those that are left"
	}
	return cmp.Or(failure, done(r.cmd, map[string]any{"machine": r.machine, "groups": r.groups}, "%s", text))
}
