// Package partial makes a partial engine out of a whole one, for tests of what nodes and test suites ask of such an engine.
package partial

import (
	"context"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
)

// All has every restriction that an engine can declare.
var All = engine.Features{FixedMembers: true, UntrimmedLog: true, NoTransfer: true}

// Driver returns a driver that declares the restrictions in "lacks". It calls "fail" when it is asked for what it lacks, and
// refuses. Its engines have no optional interface, and it cannot recover a group.
//
// UntrimmedLog is true only with options that make the whole engine keep its log, such as KeepLog. A trimmed log is reported too.
func Driver(whole engine.Driver, lacks engine.Features, fail func(error)) engine.Driver {
	d := whole
	d.Recover = nil
	d.Features.FixedMembers, d.Features.UntrimmedLog, d.Features.NoTransfer = lacks.FixedMembers, lacks.UntrimmedLog, lacks.NoTransfer
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		e := &replica{features: d.Features, group: c.Group.Name, fail: fail}
		if lacks.UntrimmedLog {
			c.ShortOfDisk, c.ShortOfMemory = nil, nil
		}
		for _, m := range c.Bootstrap {
			if lacks.HasFixedMembers() && m.Suffrage != engine.Voter {
				return nil, e.refuse("found a group with a learner")
			}
		}
		var err error
		if e.Engine, err = whole.New(ctx, c); err != nil {
			return nil, err
		}
		return e, nil
	}
	return d
}

// KeepLog returns the options with which package raftengine trims no log.
func KeepLog() map[string]string { return map[string]string{"trailing_logs": "1000000000"} }

type replica struct {
	engine.Engine
	features engine.Features
	group    string
	fail     func(error)
}

func (e *replica) refuse(what string) error {
	e.fail(fmt.Errorf("the partial engine of group %s was asked to %s", e.group, what))
	return engine.ErrUnsupported
}

func (e *replica) Features() engine.Features { return e.features }

func (e *replica) Change(ctx context.Context, c engine.Change, basedOn uint64) error {
	if e.features.HasFixedMembers() {
		return e.refuse("change its members")
	}
	return e.Engine.Change(ctx, c, basedOn)
}

func (e *replica) Transfer(ctx context.Context, to engine.NodeID) error {
	if e.features.NoTransfer {
		return e.refuse("transfer its leadership")
	}
	return e.Engine.Transfer(ctx, to)
}

func (e *replica) Close(ctx context.Context) error {
	if first := e.Status().First; e.features.UntrimmedLog && first > 1 {
		e.fail(fmt.Errorf("the log of group %s begins at %d, so the test has no untrimmed log", e.group, first))
	}
	return e.Engine.Close(ctx)
}
