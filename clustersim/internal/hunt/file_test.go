package hunt

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
)

const failedTrace = `L	0	n1	INFO msg="gossip runs" name=n1 node=0a1b-first
S	2000000	run	the faults begin
S	3000000	fault	n2 loses its power
L	3100000	n1	WARN msg="no answer" node=n1 peer=n2 for=100ms
L	3200000	n1	WARN msg="no answer" node=n1 peer=n3 for=100ms
L	4100000	n1	WARN msg="no answer" node=n1 peer=n2 for=1.1s
L	4200000	n1	INFO msg="replica is follower"
L	4300000	n1	INFO msg="gossip runs" name=n1 node=2c3d-second
L	4400000	n1	INFO msg="replica is leader" node=n1 leader=2c3d-second
H	4500000	client1	put k
M	4600000	n1	command 7
S	5000000	fault	n2 loses its power
L	12000000	n1	WARN msg="no answer" node=n1 peer=n2 for=9s
F	13000000	it holds	0a1b-first has lost command 7
L	13000000	n1	ERROR msg="an effect"
T	13000000	n2	is switched off
`

func TestTheFileExplainsAFailureAndHoldsItsPlan(t *testing.T) {
	p := plan.Plan{Seed: 7, Setup: plan.Setup{Nodes: 3}, Steps: []plan.Step{{Kind: "power cut", At: time.Second, For: time.Second, Seed: 1<<64 - 1}}}
	file, summary := describe(judge(p, failedTrace, "", nil), "the command", "Why these:")
	const want = `FAILED: it holds

At 13.000s: n1 has lost command 7

== To run it again
the command

== The cluster of seed 7
Nodes 3

== The steps
Why these:
   3.000s  power cut, for 1s

== Timeline
   2.000s  run       the faults begin
   3.000s  fault     n2 loses its power
   3.100s  n1        WARN msg="no answer" peer=n2 for=100ms  [and 1 more until 4.100s]
   3.200s  n1        WARN msg="no answer" peer=n3 for=100ms
   4.400s  n1        INFO msg="replica is leader" leader=n1#2
   5.000s  fault     n2 loses its power
  12.000s  n1        WARN msg="no answer" peer=n2 for=9s
  13.000s  FAILED    it holds: n1 has lost command 7

== The state at the failure
  13.000s  n2        is switched off
`
	rest, ok := strings.CutPrefix(file, want)
	if !strings.HasPrefix(summary, want) || !ok {
		t.Fatalf("the summary is\n%s\nand the file\n%s", summary, file)
	}
	for _, text := range []string{"replica is follower", "an effect", "put k", "command 7"} {
		if !strings.Contains(rest, text) {
			t.Errorf("the file lacks %q", text)
		}
	}
	for _, text := range []string{file, strings.ReplaceAll(summary, "\n", "\n    ") + "FAIL\n"} {
		if read, err := readPlan(text); err != nil || !reflect.DeepEqual(read, p) {
			t.Errorf("the plan is %+v, %v in\n%s", read, err, text)
		}
	}
	for _, bad := range []string{"", want, file[:len(file)-5], strings.Replace(file, `"Nodes"`, `"Knots"`, 1)} {
		if _, err := readPlan(bad); err == nil {
			t.Errorf("a plan was found in\n%s", bad)
		}
	}
}

const panicked = `panic: index out of range

goroutine 7 [running, synctest bubble 1]:
panic({0x1, 0x2})
	/go/src/runtime/panic.go:860 +0x13a
net/http.(*conn).serve(0x1)
	/go/src/net/http/server.go:1 +0x1
example.com/library.Get(...)
	/library/get.go:1
github.com/diarchy/diarchy/internal/base/hlog.Logger.Panicf({0x1}, {0x2, 0x3})
	/diarchy/internal/base/hlog/hlog.go:1 +0x1
github.com/diarchy/diarchy/framework.(*Node).route(0xc000)
	/diarchy/framework/node.go:1 +0x1

goroutine 8 [select]:
github.com/diarchy/diarchy/server.other()
`

func TestOnlyARunThatSaysSoHasPassed(t *testing.T) {
	const passed = "P\t1\t\t\n"
	died := errors.New("signal: killed")
	for _, c := range []struct {
		output, stopped string
		exit            error
		check           string
	}{
		{passed, "", nil, ""},
		{"", "", nil, checkEnd},
		{passed, "", died, checkEnd},
		{"SIGQUIT: quit\n", "it was silent", died, checkProgress},
		{panicked, "", died, "no panic in framework.(*Node).route"},
		{strings.Replace(panicked, "github.com/diarchy/diarchy/framework", "sync", 1), "", died, "no panic in library.Get"},
		{"fatal error: out of memory\n", "", died, "no panic in Go's runtime"},
		{failedTrace + panicked, "", died, "it holds"},
	} {
		if o := judge(plan.Plan{}, c.output, c.stopped, c.exit); o.check != c.check {
			t.Errorf("the check is %q and not %q after\n%s", o.check, c.check, c.output)
		}
	}
}
