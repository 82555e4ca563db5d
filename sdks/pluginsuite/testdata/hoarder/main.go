// Command hoarder is the Go plugin of memory_linux_test.go.
package main

import (
	"bytes"
	"context"
	"strconv"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/plugins/sdk"
)

type hoarder struct {
	fsm.Machine
	kept [][]byte
}

func (*hoarder) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "hoarder", Version: "1"}, nil
}

func (h *hoarder) Apply(_ context.Context, b fsm.Batch, _ []fsm.Result) error {
	mebibytes, err := strconv.Atoi(string(b.Entries[0].Data))
	h.kept = append(h.kept, bytes.Repeat([]byte{1}, mebibytes<<20))
	return err
}

func main() { sdk.Serve(&hoarder{Machine: kv.New()}) }
