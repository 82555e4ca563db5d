package health

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
	"github.com/diarchy/diarchy/internal/base/text/rewind"
)

const (
	// consumerLagMax is how long an event may wait for its acknowledgement. It outlasts the restart of a consumer's process.
	consumerLagMax     = 2 * time.Minute
	backlogWarnPercent = 80
)

// checkConsumers goes by the leader, since no consumer can work without one.
func (e *examination) checkConsumers() {
	var leader service.ReplicaStatus
	for i := range e.Replicas {
		if r := &e.Replicas[i]; r.Role == engine.RoleLeader.String() && r.Term >= leader.Term {
			leader = *r
		}
	}
	list, bytes := "diarchy consumer list "+e.Name, int64(0)
	for _, c := range leader.Consumers {
		bytes += int64(c.Bytes)
		switch {
		case c.Rewound:
			e.add(service.Warning, "consumer-rewound", "", "a restore, revert or recovery has stopped consumer %s. %s", c.Name,
				rewind.Advice(e.Name, c.Name, c.Survived.String(), c.NeedsRebuild)).Command = list
		case c.Age > consumerLagMax:
			e.add(service.Warning, "consumer-lags", "", "consumer %s has a backlog of %s, whose oldest event has waited for %s; %s",
				c.Name, bytesize.Format(int64(c.Bytes)), c.Age.Round(time.Second), describeProcess(&c)).Command = list
		}
	}
	limit := int64(e.Limits.BacklogMax())
	if 100*bytes < backlogWarnPercent*limit {
		return
	}
	largest := slices.MaxFunc(leader.Consumers, func(a, b service.ConsumerStatus) int { return cmp.Compare(a.Bytes, b.Bytes) })
	const text = "the backlog of events has %s of %s, %s. Consumer %s has the most; %s"
	if bytes < limit {
		e.add(service.Warning, "backlog-nearly-full", "", text, bytesize.Format(bytes), bytesize.Format(limit),
			"and commands will be rejected at that limit", largest.Name, describeProcess(&largest)).Command = list
	} else {
		e.add(service.Critical, "backlog-full", "", text, bytesize.Format(bytes), bytesize.Format(limit),
			"so commands are rejected", largest.Name, describeProcess(&largest)).Command = list
	}
}

func describeProcess(c *service.ConsumerStatus) string {
	text := "no process runs it"
	if c.Process != "" {
		text = "its process is " + strconv.Quote(c.Process)
	}
	if c.DeliveredAlone > 1 {
		text += fmt.Sprintf("; event %s was delivered alone %d times, and not acknowledged", c.Oldest, c.DeliveredAlone)
	}
	return text
}
