package sqlite

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
)

// takeOver is the machine's [fsm.TakeOver].
func (m *Machine[C, R]) takeOver(ctx context.Context, r fsm.TakeOverRequest) (migrated bool, err error) {
	switch r.Step {
	case fsm.OfferFiles:
		err = m.store.Offer()
	case fsm.KeepFiles:
		err = m.store.Keep()
	case fsm.SurveyFiles:
		err = m.store.Survey(ctx, r.Dir, func(g *guard.Guard) (bool, error) { return areDone(g, m.config.Migrations) })
	case fsm.PrepareTakeOver:
		migrated, err = m.store.Prepare(ctx, m.migrate(ctx, ""))
	case fsm.CommitTakeOver:
		err = m.store.CommitTakeOver(r.Host)
	case fsm.MoveIn:
		if err = m.store.MoveIn(r.Dir); err == nil {
			err = m.catchUp()
		}
	default:
		err = fsm.ErrUnsupported
	}
	return migrated, err
}
