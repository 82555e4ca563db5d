// Package chaos tests whole clusters under faults. Three agents run as processes of their own,
// with their machines in plugin processes. Nodes are killed, stopped, cut off, or have their
// files damaged while clients keep writing. At the end every acknowledged write must still
// exist, and the clients' history must be linearizable.
//
// The package contains only tests. They try what needs real processes, signals, sockets, files,
// plugins or earlier releases. A fault that package clustersim simulates gets one round here,
// because the simulator has its variants and combinations. For the details of an engine use
// framework/enginetest and the engines' own tests, which find faults sooner and describe them
// better. `make test` runs the short scenarios. `make chaos` sets the flag -long: it runs all
// scenarios at full length, and reports how long failovers take.
//
// Read load_test.go first (what clients do and what is checked), then agents_test.go
// (the nodes), then the scenarios: kill_test.go, stop_test.go, machine_test.go,
// netns_linux_test.go, damage_test.go, failover_test.go, secrets_test.go, switch_test.go, members_test.go.
package chaos
