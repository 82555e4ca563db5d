// Search prints, as JSON, the failure that Explore would report. Tests build it with planted bugs.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"os"

	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/enginekit/explorer"
)

func main() {
	runs := flag.Int("runs", 0, "the number of runs")
	flag.Parse()
	f, err := explorer.Search(paxos.Spec, 1, *runs)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(f)
	}
	if err != nil {
		log.Fatal(err)
	}
}
