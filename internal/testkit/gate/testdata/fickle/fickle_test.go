// Package fickle has the tests that the gate's own tests give it. FICKLE_PLAN says what each run of
// TestFickle does, and the file FICKLE_RUNS gets a byte for each run.
package fickle

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/text/mark"
)

func TestSteady(t *testing.T) {
	t.Log("a test that passes may quote " + mark.Unsafe + "and panic: as it likes")
}

func TestFickle(t *testing.T) {
	runs, _ := os.ReadFile(os.Getenv("FICKLE_RUNS"))
	if err := os.WriteFile(os.Getenv("FICKLE_RUNS"), append(runs, '.'), 0o600); err != nil {
		t.Fatal(err)
	}
	if plan := strings.Fields(os.Getenv("FICKLE_PLAN")); len(runs) < len(plan) {
		for act := range strings.SplitSeq(plan[len(runs)], "+") {
			if act == "skip" {
				t.Skip()
			}
			t.Run(act, acts[act])
		}
	}
}

var acts = map[string]func(*testing.T){
	"fail":        func(t *testing.T) { t.Error("too late") },
	"wrong":       func(t *testing.T) { t.Error("a wrong result") },
	"unsafe":      func(t *testing.T) { t.Error(mark.Unsafe + "a write is lost") },
	"repeated":    func(t *testing.T) { t.Error(mark.Repeated + "seed 7") },
	"excused":     func(t *testing.T) { t.Log(mark.Excused + "seed 7") },
	"panic":       func(*testing.T) { panic("planted") },
	"child-panic": func(t *testing.T) { t.Error("the agent has ended:\nn1 | panic: planted") },
	"exit":        func(*testing.T) { os.Exit(3) },
	// What package testing does at its time limit, without the wait.
	"time-out": func(*testing.T) {
		go panic("test timed out after 20m0s")
		time.Sleep(time.Hour)
	},
	"goroutine-panic": func(*testing.T) {
		go panic("planted")
		time.Sleep(time.Hour)
	},
	"race": func(*testing.T) {
		n, done := 0, make(chan struct{})
		go func() { n++; close(done) }()
		n++
		<-done
		fmt.Println(n)
	},
}
