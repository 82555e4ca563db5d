package fsm

import "context"

// TakeOver lets the next version of a durable machine go on with the files of this one, so that an upgrade copies
// nothing. It is meant for libraries such as fsm/sqlite. The host uses it only if both versions have it, and
// it promises that the files are those of a SQLite machine (docs/reference/plugin-protocol.md).
//
// The host never calls it during Apply or Restore of the same machine. After an error the machine is lost.
// Only for [PrepareTakeOver] does "migrated" mean anything.
type TakeOver func(ctx context.Context, r TakeOverRequest) (migrated bool, err error)

// A TakeOverRequest is one step of a [TakeOver].
type TakeOverRequest struct {
	Step TakeOverStep
	// Dir is where the old version's files are now. It is set for SurveyFiles, PrepareTakeOver and MoveIn.
	Dir string
	// Host is set for CommitTakeOver, and is stored like Batch.Host.
	Host []byte
}

// A TakeOverStep says what a [TakeOver] is to do.
type TakeOverStep uint8

// The old version gets the first two steps. The new one was opened in an empty directory, and gets the others in their
// order. It may be closed after any of them.
const (
	// OfferFiles announces an upgrade. Batches may follow. The machine keeps up what the new version needs to know of
	// them, and between them it leaves its files alone.
	OfferFiles TakeOverStep = iota + 1
	// KeepFiles undoes OfferFiles: no upgrade has come, or it was aborted. The new version has been closed.
	KeepFiles

	// SurveyFiles reads what takes long to find out, while the old version executes commands. It changes nothing.
	// After an error the host copies the state instead.
	SurveyFiles
	// PrepareTakeOver comes when the old version has executed its last batch. It runs the new migrations in a transaction,
	// which stays open, and reports whether there were any. From now on Opened.Invariant sees that transaction.
	PrepareTakeOver
	// CommitTakeOver commits the transaction. If it has migrations, it must be on the disk when the call returns. The host has
	// renamed the directory meanwhile, so only files that are open can be reached.
	CommitTakeOver
	// MoveIn makes the directory the machine's own, under its final name. The host removes the one from Open.
	MoveIn
)
