package fsm

import (
	"context"
	"errors"
)

// ErrDamaged marks an error of a durable machine whose own file is damaged, as opposed to the caller's mistake:
// another replica may well succeed. Query, Select, Snapshot and a snapshot's WriteTo return it. It changes nothing
// about whether the machine is lost.
var ErrDamaged = errors.New("fsm: the machine's file is damaged")

// A CheckFile reads all of a machine's file, with what a snapshot leaves out, such as indexes. It returns one line for
// each thing that is wrong, at most [FindingsMax], and none if the file is sound. A file that is too damaged to
// be read is a finding too. Some findings may be about the data, so that every replica has them. Their texts may still differ.
//
// An error means that the check was not completed, and says nothing about the file. The machine is not lost by it.
//
// It may be called whenever Query may, and sees the state after some batch. It must change nothing, hold up no
// command, and return soon after ctx has ended.
type CheckFile func(ctx context.Context) (findings []string, err error)

// FindingsMax is how many findings of a [CheckFile] the host keeps.
const FindingsMax = 10
