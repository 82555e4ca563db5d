package service

// Usage is the size of a group's state and its quota, in bytes, as one replica has them.
type Usage struct {
	// Counted is false if the machine does not count its size. It then ignores the quota.
	Counted bool  `json:"counted,omitempty"`
	Size    int64 `json:"size,omitempty"`
	// Quota is 0 for none. QuotaAt is as in GroupInfo.
	Quota   int64  `json:"quota,omitempty"`
	QuotaAt uint64 `json:"quota_at,omitempty"`
	// LimitsAt is as in GroupInfo too.
	LimitsAt uint64 `json:"limits_at,omitempty"`
	// Keys is the number of idempotency keys. At a KeysPercent of 100, some owner can add none.
	Keys        int `json:"keys,omitempty"`
	KeysPercent int `json:"keys_percent,omitempty"`
	// KeysCaller describes that owner, from KeysWarnPercent on. Removed callers then count only towards the group's limit.
	// It is "" if KeysPercent is of that limit.
	KeysCaller string `json:"keys_caller,omitempty"`
}

// OriginalQuota is the quota that the group was created with. A replica that replays the whole log
// begins with it.
func (g *GroupInfo) OriginalQuota() int64 {
	if g.QuotaAt == 0 {
		return g.Quota
	}
	return g.FirstQuota
}
