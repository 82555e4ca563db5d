package streamnet_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/node/streamnet"
)

func TestFaultsOnAConnectionOfOnesOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		defer theirs.Close()
		dial := func(context.Context) (net.Conn, error) { return ours, nil }
		f := streamnet.NewFaults()
		f.Set("b", streamnet.LinkFault{Cut: streamnet.BothWays, Delay: time.Second})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := f.Dial(ctx, "b", dial); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a dial over a cut link: %v", err)
		}
		f.Heal("b")
		c, err := f.Dial(t.Context(), "b", dial)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		sent := time.Now()
		go func() { _, _ = theirs.Write([]byte{1}) }()
		if _, err := c.Read(make([]byte, 1)); err != nil || time.Since(sent) != time.Second {
			t.Errorf("the byte came after %s of simulated time: %v", time.Since(sent), err)
		}
	})
}
