package health

import (
	"fmt"
	"strconv"

	"github.com/diarchy/diarchy/framework/service"
)

func (e *examination) checkKeys() {
	u, limits := UsageOf(e.GroupStatus), e.Limits
	if u.KeysPercent < service.KeysWarnPercent {
		return
	}
	severity, name, effect := service.Warning, "near-key-limit", "and at 100%"
	if u.KeysPercent >= 100 {
		severity, name, effect = service.Critical, "keys-full", "so"
	}
	used := fmt.Sprintf("%d%% of the limit is used, %s commands", u.KeysPercent, effect)
	if u.KeysCaller != "" {
		used = fmt.Sprintf("%s has used %d%% of its share, %s its commands", u.KeysCaller, u.KeysPercent, effect)
	}
	p := e.add(severity, name, "", "the group holds %d of at most %d idempotency keys, each for %s; %s with new keys are rejected",
		u.Keys, limits.KeysMax(), limits.KeyRetention(), used)
	if more := min(2*max(u.Keys, limits.KeysMax()), service.KeysLimitMax); more > limits.KeysMax() {
		advise(p, "; shorten the retention, or if its nodes have the memory, run '%s'", e.command("limits", "--keys", strconv.Itoa(more)))
	}
}
