package paxos_test

import (
	"testing"

	"github.com/diarchy/diarchy/clustersim"
	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/enginekit/explorer"
	"github.com/diarchy/diarchy/framework/enginekit/runner"
	"github.com/diarchy/diarchy/framework/enginetest"
)

func TestExplore(t *testing.T) {
	explorer.Explore(t, paxos.Spec)
}

func TestConformance_extended(t *testing.T) {
	enginetest.Run(t, enginetest.Start{Driver: runner.Driver(paxos.Spec)})
}

func TestConformanceTCP_long(t *testing.T) {
	enginetest.Run(t, enginetest.Start{Driver: runner.Driver(paxos.Spec), Real: true})
}

func TestSimulated_long(t *testing.T) {
	clustersim.Test(t, clustersim.Engine{Name: "paxos", Driver: runner.Driver(paxos.Spec)})
}
