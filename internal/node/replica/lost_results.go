package replica

import (
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/outcome"
)

// A result that is too large, or cannot be encoded, is an application error in digests, sessions and snapshots. A
// caller would take that for a rejection, so it is translated on its way out.

func (a *applier) resultSource() outcome.Source {
	return outcome.Source{SQL: a.opened.Capabilities.SQL, SaysExecuted: a.cfg.CreatedLevel >= level.SaysExecuted}
}

// reportLost returns result_gone in place of such an error. The receipt keeps its Token and Duplicate.
func reportLost(r service.Receipt, from outcome.Source) (service.Receipt, error) {
	if !from.IsLost(r.Err) {
		return r, nil
	}
	return service.Receipt{Token: r.Token, Duplicate: r.Duplicate}, &engine.Error{Code: engine.CodeResultGone, Happened: engine.Yes, Index: r.Token.Number, Duplicate: r.Duplicate,
		Message: fmt.Sprintf("command %d has happened, so read the state instead of sending it again: %s", r.Token.Number, r.Err)}
}

// isLostAnswer takes the error text of a deferred result.
func isLostAnswer(text string) bool { return text != "" && outcome.Source{}.IsLost(text) }

// reportLostAnswer ends such a call as unknown, for which the clients of every release return result_gone.
func reportLostAnswer(end service.CallEnd) service.CallEnd {
	if isLostAnswer(end.Err) {
		end.How, end.Value, end.Err = service.Unknown, nil, ""
	}
	return end
}
