package journal

import (
	"errors"

	"github.com/diarchy/diarchy/storage"
)

// keepAndReplace is the advice for a directory whose log may still be the only copy of some entries.
const keepAndReplace = "keep the directory, and if the other replicas have a leader, add the replica as a learner under a new id"

// Reasons not to open or format a directory. A call that returns one of these errors has
// written nothing to the directory.
var (
	ErrNotFormatted  = errors.New("this directory holds no replica: it was never formatted, or its disk was wiped; a wiped replica cannot vote under its old id, add it as a learner under a new one")
	ErrFormatted     = errors.New("this directory holds a replica already: open it, or choose another directory")
	ErrFormatLost    = errors.New("there is a log, but the file named format is missing: restore it from a copy; or " + keepAndReplace)
	ErrLocked        = storage.ErrLocked
	ErrVersion       = errors.New("the directory was written in another format version: use the program that wrote it")
	ErrOtherCluster  = errors.New("the directory belongs to another cluster: check the configured data directory")
	ErrOtherGroup    = errors.New("the directory belongs to another group: check the configured data directory")
	ErrOtherNode     = errors.New("the directory belongs to another node: check the configured data directory; never run a copy of a directory beside the original")
	ErrOtherReplica  = errors.New("the directory belongs to another replica of the group: check the configured data directory")
	ErrConstants     = errors.New("the group's constants differ from those that the directory was formatted with: they can never change after the group is created")
	ErrFormatDamaged = errors.New("both copies in the file named format are damaged, so the directory's owner is unknown: " + keepAndReplace)
	ErrBootDamaged   = errors.New("both copies of the boot counter are damaged: the replica counts as wiped; " + keepAndReplace)
	ErrRecordDamaged = errors.New("the view record is damaged, or older than the log: the replica's promises are unknown, so it counts as wiped; " + keepAndReplace)
)

// Reasons why an entry or a snapshot cannot be read.
var (
	ErrDamaged = errors.New("it is damaged on this disk")
	ErrGone    = errors.New("it is not in the journal: it was never written, or it was trimmed")
	ErrClosed  = errors.New("the journal is closed, or its storage has failed")
)
