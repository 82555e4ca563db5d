package framework

import (
	"context"
	"errors"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/budget"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// This file has the node's doors for the continuous backup, which internal/app/archive keeps.

var _ service.Player = (*Node)(nil)

// Replicas returns this node's replicas that run. [Node.Changed] tells of others. The node closes them.
func (n *Node) Replicas() (running []*replica.Group) {
	for _, r := range n.replicas.all().byID {
		if g := r.live.Load(); g != nil {
			running = append(running, g)
		}
	}
	return running
}

// ReportTakenOver sets [service.NodeInfo].TakenOver, which the cluster's health shows as a critical problem.
func (n *Node) ReportTakenOver(is bool) { n.survey.takenOver.Store(is) }

// Play implements service.Player. A node plays one export at a time, because each takes the room of a replica.
func (n *Node) Play(ctx context.Context, group string, export io.Reader, until service.Until, backup io.Writer) error {
	if err := service.ValidName(group); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	machines := func(machine string) (fsm.Factory, error) {
		if err := n.depot.checkAllowed(ctx, programs.Ref{Group: group, Machine: machine}); err != nil {
			return nil, err
		}
		return n.cfg.Machines(group, machine)
	}
	err := n.dir.WithTrialDir(func(dir string) error {
		return n.room.Machines.Run(ctx, budget.Playback, func(ctx context.Context) error {
			return replica.PlayToBackup(ctx, replica.PlaybackConfig{Dir: dir, TempBudget: n.room.Temp, Machines: machines}, export, until, backup)
		})
	})
	if err == nil {
		return nil
	}
	if budget.IsShortage(err) { // it names the node
		return engine.ErrNoRoom.Because("%s; nothing was changed", err)
	}
	kind := engine.ErrConflict
	for _, known := range []*engine.Error{engine.ErrBusy, engine.ErrNoRoom, engine.ErrDenied, engine.ErrUnsupported, engine.ErrInvalid} {
		if errors.Is(err, known) {
			kind = known
		}
	}
	return kind.Because("on node %s, %s; nothing was changed", n.cfg.Name, service.ValidText(err.Error()))
}

// checkAllowed refuses a deployed program whose key the node does not allow now, even if it has the file.
func (d *depot) checkAllowed(ctx context.Context, ref programs.Ref) error {
	switch {
	case !service.IsDeployed(ref.Machine):
		return nil
	case d.cfg.Deploy.Signers == nil:
		return errNoDeploy
	}
	signers, err := d.cfg.Deploy.Signers()
	if err != nil {
		return engine.ErrDenied.Because("the file of signers cannot be used: %s", err)
	}
	_, err = d.allowedHead(ctx, ref, signers)
	return err
}
