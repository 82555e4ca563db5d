// Command wheel writes the wheel of a release. Run it in the root of the module: wheel VERSION DIR.
package main

import (
	"log"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/sdks/python"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: wheel VERSION DIR")
	}
	license, err := os.ReadFile("LICENSE")
	if err != nil {
		log.Fatal(err)
	}
	name, wheel, err := python.Wheel(os.Args[1], license)
	if err == nil {
		err = os.WriteFile(filepath.Join(os.Args[2], name), wheel, 0o644)
	}
	if err != nil {
		log.Fatal(err)
	}
}
