package raftengine

import (
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/raftengine/internal/repair"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/hashicorp/raft"
)

// openHealer connects package repair with the replica, whose storage is open.
func (e *replica) openHealer(c *engine.Config) (err error) {
	disk, _ := e.disk.(logstore.Repairer)
	e.healer, err = repair.New(repair.Config{
		Replica: healedReplica{e}, Log: healedLog{raftStable{e.store}}, Disk: disk, Snapshots: e.snaps,
		Streams: c.Streams, Group: c.Group, Seed: vsr.Seed(c.Cluster, c.Group.ID), Stock: e.set.stock, Logger: e.log,
	})
	e.store.repair = e.healer.RepairEntry
	e.store.onEnd = func(end entryID) error {
		e.reads.commit.onAppend()
		return e.healer.LostEnd.OnAppend(end)
	}
	return err
}

// healedReplica is the replica as a repair.Replica.
type healedReplica struct{ *replica }

func (e healedReplica) Others() []raft.Server { return e.otherMembers() }
func (e healedReplica) RunsRaft() bool        { return e.raft.Load() != nil }
func (e healedReplica) LostEndChanged()       { e.wake() }

// healedLog is the store as a repair.Log.
type healedLog struct{ raftStable }

func (l healedLog) Term() uint64                             { return l.term.Load() }
func (l healedLog) Bounds() (first, last uint64)             { return l.bounds() }
func (l healedLog) End() entryID                             { return l.end() }
func (l healedLog) LastStored() entryID                      { return l.lastStored() }
func (l healedLog) Read(index uint64, into *raft.Log) error  { return l.read(index, into) }
func (l healedLog) Cached(index uint64, into *raft.Log) bool { return l.cache.get(index, into) }
func (l healedLog) Remove(low, high uint64) error            { return l.remove(low, high) }
func (l healedLog) Reload() error                            { return l.reload() }
func (l healedLog) Fail(err error) error                     { return l.fail(err) }

var errEndLost = errors.New("raftengine: this replica has lost the end of its log and does not campaign")

// refuseForLostEnd answers a request that this replica must refuse while the end of its log is
// lost. It returns false if raft may have the request.
func (e *replica) refuseForLostEnd(rpc raft.RPC) bool {
	lost, on := e.healer.LostEnd.Get()
	if !on {
		return false
	}
	t, term := e.trans, e.store.term.Load()
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(e.id), Addr: t.EncodePeer(e.id, t.LocalAddr())}
	switch req := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		if (entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}).Before(lost) {
			rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	case *raft.RequestPreVoteRequest:
		if (entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}).Before(lost) {
			rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	case *raft.TimeoutNowRequest:
		rpc.Respond(nil, errEndLost)
		return true
	}
	return false
}
