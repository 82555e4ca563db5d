package framework_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestATakeOverRecoversAGroupWithoutCommands_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, nil)
		s.create(s.east[0], "unused", 3)
		s.awaitPlace(s.west[0], "unused", "ABCxyz")
		s.cut()
		if g := s.takeOver(s.west[0])["unused"]; g.Outcome != service.GoesOn {
			t.Fatalf("%+v", g)
		}
		s.propose(s.west[0], "unused", "first")
		s.expectRecoveredOnce("unused", s.west...)
	})
}

func TestATakeOverRecoversAFewReplicasAtATime_long(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		const groups, nodes, atOnce = 10, 3, 8
		var begun atomic.Int32
		first, hangs := make(chan struct{}), make(chan struct{})
		recoverReplica := driver.Recover
		driver.Recover = func(ctx context.Context, c engine.Config, members []engine.Member) (engine.RecoverReport, error) {
			if c.Group.Name != "system" {
				if begun.Add(1) == 1 {
					close(first)
				}
				select {
				case <-hangs:
				case <-ctx.Done():
				}
			}
			return recoverReplica(ctx, c, members)
		}
		s := newTwoSites(t, driver, nil)
		for i := range groups - 1 {
			s.create(s.east[0], fmt.Sprint("more-", i), nodes)
		}
		for i := range groups - 1 {
			s.awaitPlace(s.west[0], fmt.Sprint("more-", i), "ABCxyz")
		}
		s.cut()
		ended := make(chan error, 1)
		go func() {
			_, err := s.west[0].TakeOver(s.ctx(time.Minute), true)
			ended <- err
		}()

		<-first
		time.Sleep(4 * time.Second) // in the bubble
		synctest.Wait()
		if got := begun.Load(); got != nodes*atOnce {
			t.Errorf("%d recoveries have begun, want %d on each node", got, atOnce)
		}
		s.eventually("recoveries that hang hold up no other", func() bool { return begun.Load() == nodes*groups })
		close(hangs)
		s.must(<-ended)
		s.expectRecoveredOnce("notes", s.west...)
	})
}
