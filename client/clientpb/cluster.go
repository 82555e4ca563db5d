package clientpb

// ClusterHeader carries the id of a cluster. A node refuses a request with the id of another cluster
// (CodeOtherCluster). It names its own cluster when it opens the Go client's stream, and in the
// answer to Version.
const ClusterHeader = "Diarchy-Cluster"

// NoCluster is the id that a node names before it has formed or joined a cluster. Every node refuses
// a request with it.
const NoCluster = "00000000-0000-0000-0000-000000000000"
