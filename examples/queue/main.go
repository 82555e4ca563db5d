// Queue is a Diarchy plugin: a queue of jobs, with workers that block, retries and dead letters.
// The machine is package jobs; main only serves it. docs/developing/queue.md builds it step by step.
package main

import (
	"github.com/diarchy/diarchy/examples/queue/jobs"
	"github.com/diarchy/diarchy/plugins/sdk"
)

func main() { sdk.Serve(jobs.New()) }
