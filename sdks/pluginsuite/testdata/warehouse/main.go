// Command warehouse is the Go plugin of capacity_linux_test.go.
package main

import (
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/plugins/sdk"
)

type item struct {
	Note    string
	Changed time.Time
}

type warehouse struct{ Items map[string]item }

func (w *warehouse) add(c *typed.Context, more struct{ Count, Size int }) (int, error) {
	for range more.Count {
		w.Items["item "+strconv.Itoa(len(w.Items))] = item{strings.Repeat("x", more.Size), c.When()}
	}
	return len(w.Items), nil
}

func (w *warehouse) clear(*typed.Context, struct{}) (int, error) {
	w.Items = map[string]item{}
	return 0, nil
}

func main() {
	sdk.Serve(typed.New(typed.Config[warehouse]{Name: "warehouse"},
		typed.OnCommand("add", (*warehouse).add), typed.OnCommand("clear", (*warehouse).clear)))
}
