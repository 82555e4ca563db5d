package vsrsim

import (
	"fmt"
	"reflect"
	"strings"
)

// Counters say how often each kind of fault and protocol step happened.
type Counters struct {
	// The network.
	Sent, Delivered, Lost, Blocked, Overflowed, Duplicated, Replayed uint64
	Held, HeldLate, HeldVeryLate                                     uint64 // messages with a long delay; HeldLate: the receiver was in a higher view by then; HeldVeryLate: at least two views higher
	Partitions, OneWayCuts                                           uint64

	// Processes.
	Crashes, CrashesInFlight, CrashesOnView, PowerCuts, Pauses, Restarts uint64

	// Disks.
	Flushes, SlowFlushes, Torn, Rotten, Headless, Unplaced, Misdirected uint64
	ReadErrors, Scrubbed, Heals, RecoveringHead, QueueMax               uint64
	Snapshots, SnapshotsRotten, Installs, Trims, Chunks, SealsFailed    uint64
	ChunksRotten, InstallsInView                                        uint64
	Filled, FilledLeaders, FullBehind                                   uint64 // FullBehind: the others continued without the replica whose disk was full

	// An ambush aims several faults at one view change; its victim is the replica that the faults
	// hit most (ambush.go). Strikes counts the calls of world.separate, which hits the new
	// primary. StruckRecords counts damaged records of victims, and StruckPairs counts pairs of
	// adjacent damaged records. StruckAgain counts second crashes of a victim. GivenBack counts
	// requests to make a victim the primary again. Muffled counts lagging victims whose messages
	// nobody received. Adrift counts new epochs that lost their primary.
	Ambushes, Strikes, StruckRecords, StruckPairs, StruckAgain, GivenBack uint64
	Muffled, Adrift, OldViews, OldVotes                                   uint64
	LostTooMany                                                           uint64

	// The replicas of an idle group rest: they exchange no heartbeats. RestTicks counts the ticks
	// that replicas have rested. RestsEnded counts the rests that ended because another node was
	// silent or the time was over.
	RestTicks, RestsEnded uint64
	// LargeCommits counts the messages that tell a backup of a large commit, or of a lone one.
	LargeCommits uint64

	// The protocol.
	ViewsEntered, ViewsBegun, Epochs, HandOvers, Recoveries uint64
	Changes, Promotions, Removals, SelfRemovals, Transfers  uint64
	Demotions, SelfDemotions, Doubts                        uint64
	Wiped, Replaced, Retired                                uint64
	Returned, ReturnedLate                                  uint64 // wiped voters that start again; ReturnedLate: and get a StartView from their time as a learner
	Proposed, Committed, Executed, Repeated, Acked          uint64
	ReadsAsked, ReadsRefused, Answered                      uint64
	BackupReadsAsked, BackupReadsRefused, BackupAnswered    uint64
	LeftOut, LiveTicks, Excused                             uint64
}

func (c *Counters) add(o *Counters) {
	a, b := reflect.ValueOf(c).Elem(), reflect.ValueOf(o).Elem()
	for i := range a.NumField() {
		a.Field(i).SetUint(a.Field(i).Uint() + b.Field(i).Uint())
	}
}

func (c *Counters) get(name string) (uint64, bool) {
	f := reflect.ValueOf(c).Elem().FieldByName(name)
	if !f.IsValid() {
		return 0, false
	}
	return f.Uint(), true
}

// String lists the counters that are not zero.
func (c Counters) String() string {
	var out []string
	v := reflect.ValueOf(c)
	for i := range v.NumField() {
		if n := v.Field(i).Uint(); n > 0 {
			out = append(out, fmt.Sprintf("%s=%d", v.Type().Field(i).Name, n))
		}
	}
	return strings.Join(out, " ")
}
