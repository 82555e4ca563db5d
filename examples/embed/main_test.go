package main

//test:norace an example; what it uses is tested in the framework

import (
	"bytes"
	"context"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestRun(t *testing.T) {
	// A probe of memberlist that is under way ends by its own timeout, not with the node.
	defer goleak.VerifyNone(t, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	if err := run(ctx, t.TempDir(), &out); err != nil {
		t.Fatal(err)
	}
	if want := "greeting = hello\n"; out.String() != want {
		t.Fatalf("printed %q, expected %q", out.String(), want)
	}
}
