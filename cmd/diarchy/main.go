// Command diarchy runs nodes and talks to them. Its commands are in the package cmd/cli.
package main

import "github.com/diarchy/diarchy/cmd/cli"

func main() {
	cli.Main(cli.Options{})
}
