package compare

import "context"

// Contestant is an engine that takes part in a comparison, with its settings.
type Contestant struct {
	Engine
	// Start starts a new cluster with one group and waits until it serves. The caller
	// removes dir later.
	Start func(ctx context.Context, dir string, w Work) (Cluster, error)
	// Suffers returns the reason why the given fault cannot be injected into the clusters. If it
	// returns "", the clusters must implement [Breakable]. If Suffers is nil, the clusters
	// support no fault.
	Suffers func(fault string, w Work) string
	// Applies returns the reason why Start cannot apply the round trip, loss, sync and TLS
	// that w asks for, or "" if it can. If Applies is nil, Start applies none of them.
	Applies func(w Work) string
	// timeouts identifies the engine's own timeouts: it is equal for engines with equal
	// timeouts. It is "" if the engine's timeouts cannot be changed.
	timeouts string
	// hasSites is true if the clusters can run on a Layout.
	hasSites bool
	// traces is true if Start passes the engine's trace to Work.recorder.
	traces bool
	// local is the engine for rounds that must run in this process. It may be nil.
	local *InProcess
	// group returns the value of Engine.Group. It may be nil.
	group func(Work) string
}

// Cluster is one running group. Its replicas may run in this process or in others.
type Cluster interface {
	// Client returns a new client that knows all nodes. It is safe for concurrent use.
	Client() (Client, error)
	// Usage returns each node's resource use since its start, always in the same order.
	Usage(ctx context.Context) ([]Usage, error)
	// Trouble describes an unexpected failure, such as a node that stopped. It is "" if
	// there is none.
	Trouble() string
	// Close stops the cluster and leaves nothing behind. If ctx ends first, Close kills what
	// still runs.
	Close(ctx context.Context) error
}

// Client executes operations, and retries them itself if that is safe.
type Client interface {
	// Do executes an operation. For an error, client.HappenedOf tells whether the
	// operation may have happened.
	Do(ctx context.Context, op Op) (Answer, error)
	Close() error
}

// The kinds of operations.
const (
	// Put sets Key to Value, and Get reads Key. Add increments the counter at Key, and Count
	// reads the counter. Scan reads the next ScanItems keys from Key on; some clients leave out
	// Key itself.
	Put   = "put"
	Get   = "get"
	Add   = "add"
	Count = "count"
	Scan  = "scan"
	// Command executes Value, one of the machine's own commands.
	Command = "command"
	// Query sends Value, one of the machine's own queries.
	Query = "query"
)

// ScanItems is the number of keys that a scan reads.
const ScanItems = 50

// Op is one operation on the machine under test.
type Op struct {
	Kind string
	Key  string
	// Value must not be modified, nor kept after Do returns.
	Value []byte
	// Level is the consistency of Get, Count, Scan and Query: "linearizable" (also ""), "leader"
	// or "stale".
	Level string
}

// writes reports whether the operation changes the machine's state.
func (op Op) writes() bool {
	return op.Kind != Get && op.Kind != Count && op.Kind != Scan && op.Kind != Query
}

// Answer is the result of an operation.
type Answer struct {
	// Value is what Get read; ignore it for other operations. Found is true if the key of Get or
	// Count exists. Number is the value of the counter for Add and Count.
	Value  []byte
	Found  bool
	Number int64
	// Order is a write's position in the order of all writes. Later writes have higher
	// positions, and no two writes have the same position. Order is 0 if the cluster does not
	// report positions.
	Order uint64
	// Retries is the number of retries. A client that cannot assign retries to operations
	// reports all of them since the previous answer.
	Retries int

	// site is where the operation came from, on a Layout.
	site string
}

// Usage is a node's resource use since its start. Known says which fields are set.
type Usage struct {
	Node          string
	Leader        bool
	CPUus         float64 // used by the node's process
	MachineCPUus  float64 // used by the state machine's process, if there is one
	Allocs        float64
	WireBytes     float64 // sent to other nodes
	DiskBytes     float64 // written to the log
	Fsyncs        float64
	RSSBytes      float64
	AppliedNumber uint64
	Known         Figures
}

// Figures is a set of the fields of Usage.
type Figures uint16

// The fields of Usage.
const (
	KnowsCPU Figures = 1 << iota
	KnowsMachineCPU
	KnowsAllocs
	KnowsWireBytes
	KnowsDiskBytes
	KnowsFsyncs
	KnowsRSS
	KnowsApplied
	KnowsLeader
)

// Has reports whether all figures in f are known.
func (k Figures) Has(f Figures) bool { return k&f == f }
