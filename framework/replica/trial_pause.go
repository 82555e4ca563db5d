package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// pauseAtSwitch returns how long commands will wait. r.pause has that for an upgrade which copies the state. If the
// new version can take over the old one's files, they wait only for new steps, and for the invariant after those.
func (r *trialRun) pauseAtSwitch(ctx context.Context) *service.UpgradePause {
	running, _ := r.g.a.state.openedAs()
	if !canPassFiles(&running) || !canPassFiles(&r.next.Opened) {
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
func (r *trialRun) timeStepsInPlace(ctx context.Context) (took time.Duration, err error) {
	if r.old.Opened.TakeOver == nil {
		return 0, fsm.ErrUnsupported
	}
	r.progress.enter("timing the new steps")
	heir, err := r.open(ctx, r.Machine)
	if err != nil {
		return 0, err
	}
	step := func(c trialCopy, s fsm.TakeOverStep) {
		if err == nil {
			_, err = c.Opened.TakeOver(ctx, fsm.TakeOverRequest{Step: s, Dir: r.old.dir})
		}
	}
	step(r.old, fsm.OfferFiles)
	step(heir, fsm.SurveyFiles)
	began := time.Now()
	step(heir, fsm.PrepareTakeOver)
	took = time.Since(began)
	heir.close()
	if _, lost := r.old.Opened.TakeOver(ctx, fsm.TakeOverRequest{Step: fsm.KeepFiles}); lost != nil && err == nil {
		err = fmt.Errorf("give the files back: %w", lost)
	}
	return took, err
}
