// Orders is the plugin that the Kubernetes tests deploy. Its state is a text that commands append to.
package main

import (
	"bytes"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/plugins/sdk"
)

type orders struct{ Text string }

func (o *orders) append(_ *typed.Context, more orders) (struct{}, error) {
	o.Text += more.Text
	return struct{}{}, nil
}

func (o *orders) read(*typed.Context, struct{}) (string, error) { return o.Text, nil }

// hoard uses 640 MiB for long enough that a test can see it.
func (*orders) hoard(*typed.Context, struct{}) (struct{}, error) {
	var held [][]byte
	for range 640 {
		held = append(held, bytes.Repeat([]byte{1}, 1<<20))
	}
	time.Sleep(5 * time.Second)
	runtime.KeepAlive(held)
	debug.FreeOSMemory()
	return struct{}{}, nil
}

func main() {
	sdk.Serve(typed.New(typed.Config[orders]{Name: "orders"},
		typed.OnCommand("append", (*orders).append), typed.OnCommand("hoard", (*orders).hoard), typed.OnQuery("read", (*orders).read)))
}
