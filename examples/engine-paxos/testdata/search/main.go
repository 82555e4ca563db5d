// Search prints, as JSON, the failure that Explore would report. Tests build it with planted bugs.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/enginekit/explorer"
)

func main() {
	f, err := explorer.Search(paxos.Spec, 1, 3000)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(f)
	}
	if err != nil {
		log.Fatal(err)
	}
}
