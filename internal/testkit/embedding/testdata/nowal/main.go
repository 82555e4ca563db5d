// Nowal opens a raft group on each log store. Its test builds it with the tags that leave stores out.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// watch is a log that reports each line which names such a tag.
type watch chan string

func (w watch) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("without the tag diarchy_no")) {
		select {
		case w <- string(line):
		default: // the node tries again, and repeats it
		}
	}
	return os.Stderr.Write(line)
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	refusals := make(watch, 100)
	node, err := diarchy.Open(ctx, diarchy.Config{
		Name: "a", Dir: os.Args[1], Gossip: "127.0.0.1:0", Logger: slog.New(slog.NewTextHandler(refusals, nil)),
		Machines: map[string]fsm.Factory{"kv": func(context.Context) (fsm.Machine, error) { return kv.New(), nil }},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	for _, store := range []string{"journal", "boltdb", "wal"} {
		spec := diarchy.GroupSpec{Name: store, Engine: "raft", Machine: "kv", Options: map[string]string{"log_store": store}}
		outcome := make(chan string, 1)
		go func() { outcome <- try(ctx, node, spec) }()
		fmt.Println(store, await(outcome, refusals, store))
	}
}

func try(ctx context.Context, node *diarchy.Node, spec diarchy.GroupSpec) string {
	g, err := diarchy.OpenGroup[[]byte, []byte](ctx, node, spec)
	if err == nil {
		_, err = g.Propose(ctx, kv.Put("key", nil, 0))
	}
	if err != nil {
		return err.Error()
	}
	return "works"
}

func await(outcome <-chan string, refusals watch, store string) string {
	for {
		select {
		case text := <-outcome:
			return text
		case line := <-refusals:
			if strings.Contains(line, "needs the store "+store) {
				return "is refused"
			}
		}
	}
}
