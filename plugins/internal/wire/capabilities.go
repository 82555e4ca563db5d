package wire

import (
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

func capabilitiesOf(c *fsmpb.Capabilities) fsm.Capabilities {
	return fsm.Capabilities{
		Digest:  c.GetDigest(),
		Durable: c.GetDurable(),
		Ticks:   c.GetTicks(),
		Events:  c.GetEvents(),
		Callers: c.GetCallers(),
		Waiting: c.GetWaiting(),
		SQL:     c.GetSql(),

		KeepsValues:        c.GetKeepsValues(),
		LateTimers:         c.GetLateTimers(),
		QueriesIgnoreTime:  c.GetQueriesIgnoreTime(),
		CanonicalSnapshots: c.GetCanonicalSnapshots(),
		TypedCalls:         c.GetTypedCalls(),
		BatchedNotices:     c.GetBatchedNotices(),
		Seeded:             c.GetSeeded(),

		RejectionsChangeState: c.GetRejectionsChangeState(),
		// With both promises, a node of the previous release hashes the snapshot. So all nodes must.
		Fingerprints: c.GetFingerprints() && !c.GetCanonicalSnapshots(),
	}
}
