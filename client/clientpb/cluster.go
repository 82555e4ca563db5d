package clientpb

// ClusterHeader carries the id of a cluster. A node refuses a request with the id of another cluster
// (CodeOtherCluster). It names its own cluster when it opens the Go client's stream, and in the
// answer to Version.
const ClusterHeader = "Diarchy-Cluster"

// NoCluster is the id that a node names before it has formed or joined a cluster. Every node refuses
// a request with it.
const NoCluster = "00000000-0000-0000-0000-000000000000"

// IncarnationHeader carries an incarnation of a cluster. A new one begins with each failover, and with each forced
// recovery of the group "system". The text begins with the cluster's id, and later incarnations sort after earlier ones.
// The first incarnation is the empty text.
//
// A node names its own when it opens the Go client's stream, and in each successful unary RPC. It refuses a request that
// names a later one of its cluster (CodeSuperseded).
const IncarnationHeader = "Diarchy-Incarnation"
