package dev

import (
	"context"
	"fmt"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A Project has the files of the user's plugin, which a run follows.
type Project struct {
	// Paths are files and directories.
	Paths []string
	// Build adds the present files to Run.Builds, and returns their label.
	Build func(context.Context) (label string, err error)
	// Examples is Run.Examples for the last build. "mute" says why it has none, and "broken" why it cannot start.
	Examples func(context.Context) (commands, queries [][]byte, mute, broken error)
	// Afresh has a signal whenever the user wants empty groups.
	Afresh chan struct{}
	// HasKey is true if a key gives that signal.
	HasKey bool
}

// AfreshKey is the key that the run tells the user of.
const AfreshKey = 'r'

const (
	lookEvery = 50 * time.Millisecond
	// settleFor lets an editor finish a save.
	settleFor = 20 * time.Millisecond
)

// follow brings the groups to each saved version of the project, until ctx ends.
func (r *Run) follow(ctx context.Context, lab *Lab) {
	var seen uint64 // 0 at first, because the files may have changed while the cluster started
	// destroyed has the specs of the groups that a fresh start has destroyed, and could not create again.
	destroyed := map[string]*pb.GroupSpec{}
	for pause := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-r.Project.Afresh:
			r.news.setAfresh(Afresh{IsBusy: true})
			outcome := Afresh{Text: "The groups have started afresh"}
			if err := r.startAfresh(ctx, lab, destroyed); err != nil {
				outcome = Afresh{Text: err.Error(), HasFailed: true}
			} else {
				outcome.Text += " with " + r.Present + "."
				r.news.setSaveFailure("")
			}
			outcome.At = time.Now()
			r.news.setAfresh(outcome)
			if ctx.Err() == nil {
				fmt.Fprintln(r.Out, outcome.Text)
			}
		case <-time.After(pause):
		}
		began := time.Now()
		now := r.stamp()
		if pause = max(lookEvery, 20*time.Since(began)); now == seen || !notify.Sleep(ctx, settleFor) || r.stamp() != now {
			continue
		}
		isNew, failure := r.takeSave(ctx, lab, seen == 0)
		switch {
		case ctx.Err() != nil:
		case failure == lab.SaveFailure(): // not repeated, since this output may go to a file in the project
		case failure == "" && !isNew:
			fmt.Fprintln(r.Out, "The groups have the present files.")
		default:
			fmt.Fprint(r.Out, failure)
		}
		r.news.setSaveFailure(failure)
		seen = now
	}
}

// takeSave builds the files and upgrades the groups. It begins with the one that the user has tried last, since
// on a small computer each takes the processors from the others. It reports each upgrade at once, and returns
// whether there was one, and what to say if a group has not taken the files.
func (r *Run) takeSave(ctx context.Context, lab *Lab, isFirst bool) (isNew bool, failure string) {
	const goOn = "%v\nThe groups go on with the version that they have.\n"
	began := time.Now()
	label, err := r.Project.Build(ctx)
	if err != nil {
		return false, fmt.Sprintf(goOn, err)
	}
	if isFirst && label == r.Present {
		return false, lab.SaveFailure()
	}
	r.Present = label
	for _, g := range lab.byLastUse() {
		changed, refusal := r.bring(ctx, g.Name)
		if changed != "" && ctx.Err() == nil {
			fmt.Fprintf(r.Out, "%s %s in %.1fs\n", g.Name, changed, time.Since(began).Seconds())
			isNew = true
		}
		if refusal != nil && failure == "" {
			if err := r.takeExamples(ctx, lab); err != nil {
				return isNew, fmt.Sprintf(goOn, err)
			}
		}
		failure += r.refusalText(g.Name, refusal)
	}
	if isNew {
		_ = r.takeExamples(ctx, lab) // the groups have just started it
	}
	return isNew, failure
}

// takeExamples gives the lab the examples of the last build. It returns an error only if that cannot start.
func (r *Run) takeExamples(ctx context.Context, lab *Lab) error {
	commands, queries, mute, broken := r.Project.Examples(ctx)
	if broken == nil {
		lab.setExamples(commands, queries, mute)
	}
	return broken
}

// startAfresh replaces the groups by empty ones. The page's load waits meanwhile.
func (r *Run) startAfresh(ctx context.Context, lab *Lab, destroyed map[string]*pb.GroupSpec) error {
	if err := r.cluster.needAll("a fresh start"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startWithin)
	defer cancel()
	label, err := r.Project.Build(ctx)
	if err == nil {
		err = r.takeExamples(ctx, lab)
	}
	if err == nil {
		r.Present = label
		err = r.cluster.install(ctx, label)
	}
	if err != nil {
		return fmt.Errorf("%w\nThe groups keep their state, because the present files cannot start", err)
	}
	defer lab.suspendClients()()
	for _, g := range r.Groups {
		if err := r.cluster.makeAgain(ctx, g.Name, label, destroyed); err != nil {
			return fmt.Errorf("%s has not started afresh: %w", g.Name, err)
		}
	}
	return nil
}

// makeAgain destroys a group, and creates an empty one like it with a build. In between, its spec is in "destroyed".
func (cl *Cluster) makeAgain(ctx context.Context, group, label string, destroyed map[string]*pb.GroupSpec) error {
	node := cl.Nodes[0].RPC()
	switch s, err := node.GroupStatus(ctx, &pb.GroupStatusRequest{Group: group}); {
	case err == nil:
		destroyed[group] = s.GetInfo().GetSpec()
		if _, err := node.DestroyGroup(ctx, &pb.DestroyGroupRequest{Group: group, Confirm: group}); err != nil {
			return err
		}
	case destroyed[group] == nil:
		return err
	}
	spec := destroyed[group]
	spec.Machine = "plugin:" + label
	if _, err := node.CreateGroup(ctx, &pb.CreateGroupRequest{Spec: spec}); err != nil {
		return err
	}
	delete(destroyed, group)
	_, err := cl.AwaitGroup(ctx, group, settled())
	return err
}
