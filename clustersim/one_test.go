package clustersim

import (
	"fmt"
	"os"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/clustersim/internal/mutexwait"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/run"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestOne(t *testing.T) {
	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		t.Skip("no SEED")
	}
	if !mutexwait.Allow() {
		t.Fatal("build with mutexwait.BuildFlags")
	}
	drivers, engines := split(Shipped())
	p := plan.Draw(seed, engines, run.Kinds())
	fmt.Printf("%+v\n", p)
	synctest.Test(t, func(*testing.T) {
		run.Run(p, drivers, engines, os.Stdout)
		os.Exit(0)
	})
}
