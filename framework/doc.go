// Package framework hosts groups. A Node runs this computer's replicas, forwards requests
// to the leader of each group, and starts, moves and removes replicas as the catalogue
// says.
//
// Audience: programs that assemble a node from its parts, or need more of it than package diarchy offers.
//
// It contains no engine, starts no plugin process and speaks no gossip: NodeConfig
// provides all three. Package framework is built on these packages. None of them imports
// one that is listed after it:
//
//	engine     the contract of consensus engines; the errors
//	service    what a node offers to its clients
//	catalogue  the replicated list of the cluster's nodes and groups
//	peer       calls from one node to another
//	replica    one replica: an engine joined to a machine
//
// Package streamnet carries connections between nodes. Packages health and plan have the pure
// decisions: how a group is, and where its replicas go.
//
// # What a node stands on
//
// These packages are below internal/. Each owns its state, knows nothing of Node, and has a doc of
// its own. Again each imports only those before it:
//
//	view      the catalogue as this node knows it
//	gossip    which nodes are alive, gone or joining
//	others    short calls to other nodes, and what they have answered
//	lineage   whether the data directory is an old copy of the node's
//	takeover  how the nodes of a site agree to recover the system group
//	datadir   the data directory, its records, and offline recovery
//	room      memory and disk: who is short, and who can take a replica
//	rollcall  whether this node's clock is right, and whether a group was recovered without it
//	donor     whose state may replace whose, after a change of builds
//	links     whether this node's links are too narrow for it to lead
//	probation which nodes keep failing, and are offered no leadership
//	helm      one replica's way through a switch of engines
//
// # What is here
//
// Read node.go first: it lists the parts of a node and connects them. Then, by question:
//
//	how a request finds its leader      node_route.go, node_router.go, node_retry.go
//	how another replica is asked        node_elsewhere.go
//	how a forwarded request is served   peer_serve.go
//	how a node follows the catalogue    node_reconcile.go, node_catalogue.go
//	how a replica is kept running       node_replica.go, node_reopen.go
//	when a replica's data is deleted    node_reconcile.go, node_leftovers.go
//	how members change                  node_mover.go, node_move.go
//	which replicas move, and where to   node_placement.go
//	how a standby takes over            node_sites.go, node_sites_takeover.go, node_recover.go
//	what a shortage does to replicas    node_aside.go
//	how the feature level is raised     node_level.go
//	how a quota is set                  node_quota.go
//	how a group is told to skip         node_crash.go
//	if a committed entry is lost        node_contradicted.go
//	if the node is a copy               node_copy.go
//	if the network only half works      node_links.go
//	what needs no running node          node_offline.go
//
// Older programs use the names in alias_*.go and node_deprecated.go.
package framework
