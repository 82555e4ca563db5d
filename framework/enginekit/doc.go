// Package enginekit has the parts that every engine.Engine needs besides its protocol:
// queues for proposals and reads, the reason why a replica stopped, the order of Close,
// and connections that all groups of a node share. It contains no protocol and no
// storage. An engine embeds the parts and gets Propose, ReadIndex, Changed and Close from
// them:
//
//	type replica struct {
//		*enginekit.Lifecycle
//		*enginekit.Inbox
//		*enginekit.Reads
//		…
//	}
//
//	e.Lifecycle = enginekit.NewLifecycle("mine", c.Logger, e.end)
//	e.Inbox, e.Reads = enginekit.NewInbox(&c, 4<<20, e.wake), enginekit.NewReads(e.wake)
//
// Audience: authors of engines. To write only a protocol, see the packages protocol, runner and explorer below this one.
//
// The engine's loop takes waiting proposals when the protocol has room for them:
//
//	for {
//		select {
//		case <-e.wakeUp:
//			batch = e.Inbox.Take(batch, nil)
//			if err := e.propose(batch); err != nil {
//				e.Stop(err) // Status says why; e.end stops the rest
//			}
//		case <-e.Stopping():
//			return
//		}
//	}
//
// When the replica becomes leader, it calls Open of Inbox and Reads, and Refuse when it
// stops being leader. Inbox.Settle reports the outcome of each proposal taken.
//
// Read lifecycle.go first, then inbox.go. membership.go checks membership changes, and
// hub.go accepts connections. An engine may use any of these parts or none: engine.Engine
// is the whole contract. examples/engine-etcdraft uses all parts but Hub, since each of
// the example's groups has its own connections.
package enginekit
