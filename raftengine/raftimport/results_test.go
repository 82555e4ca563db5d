package raftimport_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/raftengine/raftfsm"
	"github.com/diarchy/diarchy/raftengine/raftimport"
)

// constant gives every command the same result.
type constant struct {
	diary
	result any
}

func (c *constant) Apply(*raft.Log) any { return c.result }

type batchingConstant struct{ constant }

func (c *batchingConstant) ApplyBatch([]*raft.Log) []any { return []any{c.result} }

func TestResultsThatJSONLosesAreRefused(t *testing.T) {
	type response struct {
		Rows int
		err  error
	}
	servers := []raftimport.Server{store(t, "a 1.1:a 1.2")}
	write := func(f raft.FSM, o raftfsm.Options) error {
		_, err := raftimport.WriteBackup(t.Context(), io.Discard, raftimport.Config{Servers: servers, FSM: f, Options: o})
		return err
	}
	for _, c := range []struct {
		result any
		want   string
	}{
		{&response{err: io.EOF}, "its field err"},
		{struct{ response }{}, "its field err"},
		{struct{ Err error }{}, "its field Err"},
		{struct{ ok bool }{true}, "no exported field"},
		{struct{ Rows, cached int }{1, 2}, "<nil>"},
		{struct{}{}, "<nil>"},
		{time.Time{}, "<nil>"},
		{io.EOF, "<nil>"},
		{7, "<nil>"},
	} {
		for _, f := range []raft.FSM{&constant{result: c.result}, &batchingConstant{constant{result: c.result}}} {
			if err := write(f, raftfsm.Options{}); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%T from a %T: got %v, want %s", c.result, f, err, c.want)
			}
		}
		check(t, write(&constant{result: c.result}, raftfsm.Options{EncodeResult: raftfsm.EncodeResult}))
	}
}
