// Package framework hosts groups. A Node runs this computer's replicas, forwards requests
// to the leader of each group, and starts, moves and removes replicas as the catalogue
// says.
//
// Audience: programs that assemble a node from its parts, or need more of it than package diarchy offers.
//
// It contains no engine, starts no plugin process and speaks no gossip: NodeConfig
// provides all three. Package engine is the contract of consensus engines, and package service has what a node offers
// to its clients.
//
// # The parts of a node
//
// The parts are packages below internal/. Each owns its state, gets what it needs in a Config, and knows nothing of
// Node. Each imports only those before it, and those in the module's internal/node, such as the replica and the catalogue.
//
// What the node has and knows:
//
//	peer          calls from one node to another
//	plan          where replicas go, as pure decisions
//	view          the catalogue as this node knows it
//	gossip        which nodes are alive, gone or joining
//	peercalls     short calls to other nodes, and their last responses
//	lineage       whether the data directory is a clone or an old image
//	failovervote  how the nodes of a site agree to recover the system group
//	datadir       the data directory, its records, and offline recovery
//	identity      the node's cluster and feature level
//	resources     memory and disk: which node is low, and which can take a replica
//	rollcall      whether this node's clock is right, and whether a group was recovered without it
//	links         whether this node's links are too slow for it to lead
//	probation     which nodes keep failing, and are offered no leadership
//	engineswitch  one replica's steps in a switch of engines
//	supervisor    opens the node's replicas, reopens them after failures, and closes them
//	survey        collects status reports from all nodes
//
// How requests reach their groups:
//
//	router        finds a group's leader, forwards requests and retries them
//	metadata      the client of the system group; raises the feature level
//
// What changes the cluster, or watches it:
//
//	registration  the node's own entry in the catalogue
//	reconciler    starts and stops replicas as the catalogue says
//	builds        verifies, distributes and deletes deployed builds
//	rollout       upgrades, reverts, restores and rebuilds, on the leader's node
//	purge         removes deleted data from a group's nodes
//	placer        decides which replicas move
//	mover         changes the members of a group
//	failover      lets one site continue without the other
//	suspender     suspends followers while memory or disk is low
//	followers     finds followers that make no progress
//	monitor       cluster health, readiness probes and metrics
//	inbound       serves the calls of other nodes
//
// # What is here
//
// Read node.go first, then wiring.go, which connects the parts. The other files have Node's methods by subject, such as
// commands.go, reads.go and groups.go. offline.go has what needs no running node.
package framework
