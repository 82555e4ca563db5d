// Command keeper is the Go plugin of purge_test.go. It keeps its last command, emits it and returns it.
package main

import (
	"context"
	"io"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/sdk"
)

type keeper struct {
	fsm.Base
	mail string
}

func (*keeper) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "keeper", Version: "1", Capabilities: fsm.Capabilities{Events: true}}, nil
}

func (k *keeper) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		k.mail = string(e.Data)
		results[i].Value, results[i].Out = []byte(k.mail), []fsm.Output{fsm.Event("joined", []byte(k.mail))}
	}
	return nil
}

func (k *keeper) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(k.mail) }

func (k *keeper) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	k.mail, err = fsm.RestoreJSON[string](r)
	return err
}

func main() { sdk.Serve(&keeper{}) }
