// Nowal opens a raft group on each log store. Its test builds it with the tag diarchy_nowal.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// watch is a log that calls a function for each line that names the tag.
type watch func()

func (w watch) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("diarchy_nowal")) {
		w()
	}
	return os.Stderr.Write(line)
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	node, err := diarchy.Open(ctx, diarchy.Config{
		Name: "a", Dir: os.Args[1], Gossip: "127.0.0.1:0", Logger: slog.New(slog.NewTextHandler(watch(cancel), nil)),
		Machines: map[string]fsm.Factory{"kv": func(context.Context) (fsm.Machine, error) { return kv.New(), nil }},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	for _, store := range []string{"journal", "boltdb", "wal"} {
		spec := diarchy.GroupSpec{Name: store, Engine: "raft", Machine: "kv", Options: map[string]string{"log_store": store}}
		g, err := diarchy.OpenGroup[[]byte, []byte](ctx, node, spec)
		if err == nil {
			_, err = g.Propose(ctx, kv.Put("key", nil, 0))
		}
		switch {
		case err == nil:
			fmt.Println(store, "works")
		case ctx.Err() == context.Canceled:
			fmt.Println(store, "is refused")
		default:
			fmt.Println(store, err)
		}
	}
}
