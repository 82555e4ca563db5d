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
	p := e.add(service.Warning, "near-key-limit", "", "the group holds %d of at most %d idempotency keys, each for %s. A caller has used %d%% of its share, and at 100%% its new keys are rejected",
		u.Keys, limits.KeysMax(), limits.KeyRetention(), u.KeysPercent)
	if more := min(2*max(u.Keys, limits.KeysMax()), service.KeysLimitMax); more > limits.KeysMax() {
		advise(p, "; shorten the retention, or if its nodes have the memory, run '%s'", e.command("limits", "--keys", strconv.Itoa(more)))
	}
}
