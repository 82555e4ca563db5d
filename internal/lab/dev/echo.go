package dev

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const echoEvery = 200 * time.Millisecond

// activity is the part of service.Activity that the terminal shows.
type activity struct {
	Number  uint64
	Machine struct {
		Halted *struct {
			Number    uint64
			Tick      bool
			Restore   bool
			NodeFault string `json:"node_fault"`
		}
	}
	Halt struct {
		Exception string
		Command   struct{ Data []byte }
	}
	Output []struct {
		Time time.Time
		Text string
	}
	OutputLost bool `json:"output_lost"`
}

// echo prints the output of one replica's plugin, and why the group has halted, until ctx ends.
func (r *Run) echo(ctx context.Context, lab *Lab, group string) {
	var after, number uint64
	var halt string
	for isFirst := true; isFirst || notify.Sleep(ctx, echoEvery); isFirst = false {
		a, ok := r.cluster.activity(ctx, group, after)
		if !ok {
			continue
		}
		var text strings.Builder
		if a.OutputLost {
			fmt.Fprintf(&text, "%s | … (the nodes' logs have the lines that are missing here)\n", group)
		}
		for _, l := range a.Output {
			fmt.Fprintf(&text, "%s | %s\n", group, strings.ReplaceAll(l.Text, "\n", "\n"+group+" | "))
			after = uint64(l.Time.UnixNano())
		}
		if now := r.haltText(group, &a); now != halt {
			halt = now
			text.WriteString(halt)
		}
		if fmt.Fprint(r.Out, text.String()); !isFirst && (a.Number != number || halt != "") {
			lab.lastUsed.Store(&group)
		}
		number = a.Number
	}
}

func (r *Run) haltText(group string, a *activity) string {
	h := a.Machine.Halted
	if h == nil {
		return ""
	}
	what := fmt.Sprintf("command %d: %.2000s", h.Number, a.Halt.Command.Data)
	if h.Restore {
		what = fmt.Sprint("the restore before command ", h.Number)
	} else if h.Tick {
		what = fmt.Sprint("the tick before command ", h.Number)
	}
	ways := fmt.Sprintf("mend the machine and save, or go on without it: %s group resolve %s --at %d --skip", r.Command, group, h.Number)
	if h.NodeFault != "" {
		ways = "the crash blames this computer's " + h.NodeFault + ", so the machine tries again by itself; if its code is the cause, " + ways
	}
	return fmt.Sprintf("%s is halted at %s\n  %s\n", group, strings.ReplaceAll(what+"\n"+a.Halt.Exception, "\n", "\n  "), ways)
}

// activity asks the first node that runs.
func (cl *Cluster) activity(ctx context.Context, group string, after uint64) (a activity, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for _, n := range cl.Nodes {
		if cl.stateOf(n) != StateRunning {
			continue
		}
		answer, err := n.Get(ctx, fmt.Sprintf("/v1/groups/%s/activity?brief&output&after=%d", group, after))
		if err != nil {
			break
		}
		ok = answer.StatusCode == http.StatusOK && json.NewDecoder(answer.Body).Decode(&a) == nil
		_ = answer.Body.Close()
		break
	}
	return a, ok
}
