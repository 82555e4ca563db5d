package traced

import (
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// WrapStore returns a store that reports its writes. Each of them must be durable when it returns.
func (t *Tracer) WrapStore(inner logstore.Backend) logstore.Backend {
	if t == nil {
		return inner
	}
	return store{inner, t}
}

// WrapVote is like WrapStore, for the function that stores a vote's term and candidate together.
func (t *Tracer) WrapVote(setAll func(map[string][]byte) error) func(map[string][]byte) error {
	if t == nil {
		return setAll
	}
	return func(values map[string][]byte) error {
		return t.write(ofKey(voteKeys), func() error { return setAll(values) })
	}
}

type store struct {
	logstore.Backend
	t *Tracer
}

func (s store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s store) StoreLogs(logs []*raft.Log) error {
	e := s.t.ofLogs(engine.TraceWrite, logs)
	e.Name = "log"
	return s.t.write(e, func() error { return s.Backend.StoreLogs(logs) })
}

func (s store) Set(key, value []byte) error {
	return s.t.write(ofKey(string(key)), func() error { return s.Backend.Set(key, value) })
}

func (s store) SetUint64(key []byte, value uint64) error {
	return s.t.write(ofKey(string(key)), func() error { return s.Backend.SetUint64(key, value) })
}

// voteKeys is the prefix of the keys under which raft stores its vote.
const voteKeys = "LastVote"

func ofKey(key string) engine.TraceEvent {
	switch {
	case key == "CurrentTerm":
		return engine.TraceEvent{Kind: engine.TraceWrite, Name: "term", Purpose: engine.PurposeElection}
	case strings.HasPrefix(key, voteKeys):
		return engine.TraceEvent{Kind: engine.TraceWrite, Name: "vote", Purpose: engine.PurposeElection}
	}
	return engine.TraceEvent{Kind: engine.TraceWrite, Name: "metadata"}
}

func (t *Tracer) write(e engine.TraceEvent, run func() error) error {
	e.Seq = t.writes.Add(1)
	t.report(e)
	err := run()
	if err == nil {
		t.report(engine.TraceEvent{Kind: engine.TraceSynced, Seq: e.Seq})
	}
	return err
}
