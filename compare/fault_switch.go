package compare

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// switcher is the fault switch-engine. The group must come back, because the next fault uses it.
type switcher struct {
	addrs       []string
	tls         *tls.Config
	there, back client.SwitchOptions
}

// leave returns when the group has switched. The returned function switches back.
func (s switcher) leave(ctx context.Context, onFault func()) (undoFunc, error) {
	if err := s.switchTo(ctx, s.there, onFault); err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return s.switchTo(ctx, s.back, func() {}) }, nil
}

// switchTo waits until nothing stands in the way, as after an earlier fault, and then calls "ready".
func (s switcher) switchTo(ctx context.Context, to client.SwitchOptions, ready func()) error {
	c, err := client.New(client.Config{Addresses: s.addrs, TLS: s.tls})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, wholeWithin)
	defer cancel()
	g := c.Group(groupName)
	for to.DryRun = true; ; {
		rep, err := g.SwitchEngine(ctx, to)
		if err != nil {
			return err
		} else if len(rep.Obstacles) == 0 {
			break
		} else if !notify.Sleep(ctx, 50*time.Millisecond) {
			return errors.Join(ctx.Err(), fmt.Errorf("the group cannot switch to %s: %s", to.Engine, strings.Join(rep.Obstacles, "; ")))
		}
	}
	ready()
	to.DryRun, to.Wait = false, true
	_, err = g.SwitchEngine(ctx, to)
	return err
}
