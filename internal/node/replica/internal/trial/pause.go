package trial

import (
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
)

// pauseAtSwitch returns how long commands will wait. r.pause has that for an upgrade which copies the state. If the
// new version can take over the old one's files, they wait only for new steps, and for the invariant after those.
func (r *run) pauseAtSwitch(ctx context.Context) *service.UpgradePause {
	if !r.PassesFiles || !instance.CanPassFiles(&r.next.Opened) {
		return &r.pause
	}
	if r.rep.NewSteps == 0 {
		return new(service.UpgradePause)
	}
	steps, err := r.timeStepsInPlace(ctx)
	if err != nil {
		r.warn("the pause is that of a copy, because the new version could not take over the old one's file: %v", err)
		return &r.pause
	}
	return &service.UpgradePause{Steps: steps, Invariant: r.pause.Invariant}
}

// timeStepsInPlace runs the new steps on the files of the old version's copy, and takes them back. Their time in a
// restore does not tell, because that also syncs and counts the whole file.
func (r *run) timeStepsInPlace(ctx context.Context) (took time.Duration, err error) {
	if r.old.Opened.TakeOver == nil {
		return 0, fsm.ErrUnsupported
	}
	r.Progress.Enter("timing the new steps")
	next, err := r.open(instance.Spec{Version: r.To.Machine, Predecessor: r.old.instance.Dir})
	if err != nil {
		return 0, err
	}
	step := func(c player, s fsm.TakeOverStep) {
		if err == nil {
			_, err = c.Opened.TakeOver(ctx, fsm.TakeOverRequest{Step: s, Dir: r.old.instance.Dir})
		}
	}
	step(r.old, fsm.OfferFiles)
	step(next, fsm.SurveyFiles)
	began := time.Now()
	step(next, fsm.PrepareTakeOver)
	took = time.Since(began)
	next.instance.Close()
	if _, lost := r.old.Opened.TakeOver(ctx, fsm.TakeOverRequest{Step: fsm.KeepFiles}); lost != nil && err == nil {
		err = fmt.Errorf("give the files back: %w", lost)
	}
	return took, err
}
