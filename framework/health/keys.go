package health

import (
	"strconv"

	"github.com/diarchy/diarchy/framework/service"
)

func (e *examination) checkKeys() {
	u, limits := UsageOf(e.GroupStatus), e.Limits
	if u.KeysPercent < service.KeysWarnPercent {
		return
	}
	const holds = "the group holds %d of at most %d idempotency keys, each for %s. "
	var p *service.Problem
	if u.KeysPercent < 100 {
		p = e.add(service.Warning, "near-key-limit", "", holds+"A caller has used %d%% of its share, and at 100%% its new keys are rejected",
			u.Keys, limits.KeysMax(), limits.KeyRetention(), u.KeysPercent)
	} else {
		p = e.add(service.Critical, "keys-full", "", holds+"A caller has used all of its share, so its commands with new keys are rejected",
			u.Keys, limits.KeysMax(), limits.KeyRetention())
	}
	if more := min(2*max(u.Keys, limits.KeysMax()), service.KeysLimitMax); more > limits.KeysMax() {
		advise(p, "; shorten the retention, or if its nodes have the memory, run '%s'", e.command("limits", "--keys", strconv.Itoa(more)))
	}
}
