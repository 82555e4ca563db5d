package health

import (
	"fmt"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
)

// QuotaWarnPercent is how much of its quota a group can use before that is a problem.
const QuotaWarnPercent = 80

// UsageOf returns the size and the quota of a group, from the replica that has applied most.
func UsageOf(gs *service.GroupStatus) service.Usage {
	var newest service.ReplicaStatus
	for i := range gs.Replicas {
		if r := &gs.Replicas[i]; r.Reachable && r.Usage != (service.Usage{}) && r.Applied >= newest.Applied {
			newest = *r
		}
	}
	return newest.Usage
}

// Uncounted returns a replica whose machine runs and does not count its size, or nil.
func Uncounted(gs *service.GroupStatus) *service.ReplicaStatus {
	for i := range gs.Replicas {
		if r := &gs.Replicas[i]; r.Reachable && r.Machine.State == "running" && !r.Usage.Counted {
			return r
		}
	}
	return nil
}

// DescribeUsage returns a text such as "12 MiB of 1.0 GiB (1%)", or only the size if there is no quota.
// It returns "" if the machine does not count its size.
func DescribeUsage(u service.Usage) string {
	switch {
	case !u.Counted:
		return ""
	case u.Quota == 0:
		return bytesize.Format(u.Size)
	}
	return fmt.Sprintf("%s of %s (%d%%)", bytesize.Format(u.Size), bytesize.Format(u.Quota), percentUsed(u))
}

func percentUsed(u service.Usage) int64 { return int64(100 * float64(u.Size) / float64(u.Quota)) }

func (e *examination) checkQuota() {
	u := UsageOf(e.GroupStatus)
	switch r := Uncounted(e.GroupStatus); {
	case u.Quota == 0:
	case r != nil:
		advise(e.add(service.Warning, "quota-ignored", "", "the group has a quota of %s, but the state machine of replica %s does not count its size and ignores it", bytesize.Format(u.Quota), r.Name),
			"; upgrade to a version of the state machine that does, or run '%s'", e.command("quota", "none"))
	case u.Counted && percentUsed(u) >= QuotaWarnPercent:
		const mib = 1 << 20
		twice := fmt.Sprintf("%dMiB", (2*max(u.Size, u.Quota)+mib-1)/mib)
		advise(e.add(service.Warning, "near-quota", "", "the group's state has %s, and commands that would grow it beyond this quota are refused", DescribeUsage(u)),
			"; delete data, or if its nodes have enough memory and disk, run '%s'", e.command("quota", twice))
	}
}
