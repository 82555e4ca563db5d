package script

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
)

// A pool lends machines to one script after another, and empties each by a restore. One goroutine uses it.
//
// What a faulty machine keeps beside its state stays in it. So a fault on such a machine need not be the script's.
type pool struct {
	start Start
	empty Step // the state of a new machine; zero until one has given it
	idle  []Player
}

// take is a Start. Closing the machine gives it back.
func (p *pool) take(ctx context.Context) (Player, error) {
	next, err := p.emptied(ctx)
	if err != nil {
		return Player{}, err
	}
	lent := next
	lent.Machine = lentMachine{next.Machine, func() { p.idle = append(p.idle, next) }}
	return lent, nil
}

func (p *pool) emptied(ctx context.Context) (next Player, err error) {
	if len(p.idle) > 0 {
		next, p.idle = p.idle[0], p.idle[1:]
		err = next.Load(ctx, p.empty)
	} else if next, err = p.start(ctx); err != nil {
		return next, err
	} else if p.empty.Kind != State {
		p.empty, err = next.Save(ctx, 0, FirstTime)
	}
	if err != nil {
		_ = next.Machine.Close()
	}
	return next, err
}

// close closes the machines. All must have been given back.
func (p *pool) close() {
	for _, each := range p.idle {
		_ = each.Machine.Close() // other checks look at Close
	}
	*p = pool{start: p.start}
}

type lentMachine struct {
	fsm.Machine
	giveBack func()
}

func (m lentMachine) Close() error {
	m.giveBack()
	return nil
}
