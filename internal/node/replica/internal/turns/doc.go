// Package turns lets a group that writes heavily take turns with the other groups of its node.
//
// A group that writes as much as it can fills the queues of processors, disks and networks, and each
// small command of another group waits in all of them. A smaller share of the bytes would not help the
// other group: it needs times at which those queues are empty. So a heavy group takes turns with its
// busy neighbours. Its leader proposes for turnLength, waits until all is committed, and then pauses as
// long as that took. Meanwhile its commands wait, in their order.
//
// Heavy groups do not pause for each other. But they keep equally little in flight, so that neither the
// number of writers nor the engine decides their shares.
//
// Every replica sees what its group commits, so a leader knows its neighbours wherever they are led.
// It does not know groups that have no replica on its node.
//
// The [Queue] only delays proposals: it refuses none, keeps their order, and drops only those that nobody waits for.
// A group that is alone or not heavy is never delayed. queue.go has all of it.
// idle.go tells a backup whether anybody would notice its speed.
package turns
