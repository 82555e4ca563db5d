package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/prometheus/client_golang/prometheus"
)

// Node is what a Writer needs of a framework.Node.
type Node interface {
	ID() engine.NodeID
	Cluster() engine.UUID
	Now() (time.Time, bool)
	Changed() <-chan struct{}
	Replicas() []*replica.Group
	Groups(ctx context.Context) ([]service.GroupInfo, error)
	GroupStatus(ctx context.Context, group string) (service.GroupStatus, error)
	LocalStatus(group string) (service.ReplicaStatus, error)
	GetProgram(ctx context.Context, group, machine string, w io.Writer) error
	ClusterHealth(ctx context.Context) (service.ClusterHealth, error)
	ReportTakenOver(bool)
}

// A Pace has the constants of a Writer, which only tests change.
type Pace struct {
	// A leader ships a piece at least Every so often, and whenever it has PieceBytes of entries.
	Every      time.Duration
	PieceBytes int
	// LogBytes and Pieces are the least that makes a state due (see outgrows).
	LogBytes int64
	Pieces   int64
	Spool    replica.SpoolLimits
}

// usualPace leaves two of ten seconds for the upload.
var usualPace = Pace{
	Every: 8 * time.Second, PieceBytes: 16 << 20, LogBytes: 64 << 20, Pieces: 1000,
	Spool: replica.SpoolLimits{SegmentBytes: 4 << 20, Bytes: 1 << 30},
}

// minute and hour are those at the usual pace.
func (p Pace) minute() time.Duration { return p.Every * 15 / 2 }
func (p Pace) hour() time.Duration   { return 60 * p.minute() }

// outgrows reports whether the pieces since a state call for another. Their bytes do so when they are as many as the
// state's. Their number matters too, because each costs a restore two requests, and every listing a name. But small
// pieces must not cause many large states. So a state of the usual pace waits for one piece for each 4 KiB that it has,
// which is 42 MiB of states a day at most. Beyond 300 MiB, that would take more than a week, and it waits no longer.
func (p Pace) outgrows(pieces, bytes, stateBytes int64) bool {
	const stateBytesPerPiece, longestWait = 4 << 10, 75
	return bytes >= max(stateBytes, p.LogBytes) || pieces >= min(max(stateBytes/stateBytesPerPiece, p.Pieces), longestWait*p.Pieces)
}

const (
	// requestsAtOnce limits what one job asks of the store or the nodes at a time.
	requestsAtOnce = 16
	// lastWithin is how long a writer that is stopped may take for its last pieces.
	lastWithin = 3 * time.Second
)

// A Writer keeps one node's part of the archive. Every node has one. Each replica spools its entries, each leader ships
// its group's, and the leader of the system group records the progress.
type Writer struct {
	Node Node
	// Open returns the store. If it fails, it is called again.
	Open func() (Store, error)
	// Pace is zero for the usual one.
	Pace Pace
	// Ignores reports whether a group is not worth archiving.
	Ignores func(group string) bool
	Metrics *Metrics
	Logger  *slog.Logger

	admission  atomic.Pointer[admission]
	retention  atomic.Int64 // a time.Duration
	pieceTurns chan struct{}
	stateTurn  chan struct{} // only one, because each state takes its room on the disk
	complained atomic.Pointer[time.Time]
	markFault  atomic.Pointer[string] // why the progress cannot be recorded, if that has lasted
}

// An admission is the archive that the node may write to, or the reason why there is none.
type admission struct {
	Archive
	refusal error
	place   *place
	checked time.Time
	// overview is nil until it has been read.
	overview *overview
}

// An overview shows the leaders of idle groups that somebody else has written, without a request for each group.
type overview struct {
	lines map[engine.UUID][]Line
	marks progress
}

func (a Archive) readOverview(ctx context.Context) (*overview, error) {
	marks, err := a.readProgress(ctx)
	if err != nil {
		return nil, err
	}
	lines, err := a.Lines(ctx)
	o := &overview{map[engine.UUID][]Line{}, marks}
	for _, l := range lines {
		o.lines[l.ID] = append(o.lines[l.ID], l)
	}
	return o, err
}

func (a *admission) marks() progress {
	if a.overview == nil {
		return nil
	}
	return a.overview.marks
}

// A place is one setting of the store. Another may have other objects.
type place struct{ open func() (Store, error) }

// Move replaces Open, at any time. The spools stay, so settings can be mended without a gap.
func (w *Writer) Move(open func() (Store, error)) {
	w.admission.Store(&admission{refusal: errNotYet, place: &place{open}})
}

// SetRetention says how far back the archive is kept, or with 0 that nothing is pruned. A quiet group then gets a state
// so long after a command. It may be called at any time.
func (w *Writer) SetRetention(d time.Duration) { w.retention.Store(int64(d)) }

// Run writes until ctx ends, and then ships what is left. It returns late if a call to a disk hangs.
func (w *Writer) Run(ctx context.Context) {
	w.Pace = cmp.Or(w.Pace, usualPace)
	w.pieceTurns, w.stateTurn = make(chan struct{}, requestsAtOnce), make(chan struct{}, 1)
	w.admission.CompareAndSwap(nil, &admission{refusal: errNotYet, place: &place{w.Open}})
	last, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var running sync.WaitGroup
	running.Go(func() { w.admit(ctx) })
	running.Go(func() { w.recordProgress(ctx) })
	running.Go(func() { w.watchForTakeOver(ctx) })
	for known := map[*replica.Group]bool{}; ctx.Err() == nil; {
		changed, before := w.Node.Changed(), known
		known = map[*replica.Group]bool{}
		for _, g := range w.Node.Replicas() {
			if known[g] = true; !before[g] && !w.Ignores(g.Identity().Name) {
				s := &shipper{Writer: w, group: g, feed: g.Feed(w.Pace.Spool), young: g.EngineStatus().Snapshot == 0}
				running.Go(func() { s.run(ctx, last) })
			}
		}
		select {
		case <-changed:
		case <-time.After(w.Pace.Every):
		case <-ctx.Done():
		}
	}
	defer time.AfterFunc(lastWithin, cancel).Stop()
	running.Wait()
}

var errNotYet = errors.New("the node has not reached the store yet")

// admit finds out again and again whether the node may write.
func (w *Writer) admit(ctx context.Context) {
	for pause := time.Duration(0); notify.Sleep(ctx, pause); pause = w.Pace.Every / 8 {
		had, cluster := w.admission.Load(), w.Node.Cluster()
		if cluster != (engine.UUID{}) && (had.refusal != nil || time.Since(had.checked) >= w.Pace.minute()) {
			w.admission.CompareAndSwap(had, w.renew(ctx, *had, cluster)) // unless it has moved meanwhile
		}
	}
}

func (w *Writer) renew(ctx context.Context, a admission, cluster engine.UUID) *admission {
	if a.Store == nil {
		store, err := a.place.open()
		if err != nil {
			a.refusal = err
			return &a
		}
		a.Archive = Archive{Store: store, Cluster: cluster}
	}
	if refusal, err := w.checkShared(ctx, a); errors.Is(err, ErrReplaced) { // nothing holds that the shippers know of it
		return &admission{refusal: err, place: &place{a.place.open}}
	} else if err == nil || a.refusal != nil { // a store that is away is still shared
		a.refusal = cmp.Or(err, refusal)
	}
	if a.refusal == nil {
		if o, err := a.readOverview(ctx); err == nil { // a store that is away is reported by those who write
			a.overview = o
		}
	}
	a.checked = time.Now()
	return &a
}

// checkShared leaves this node's mark, and refuses a store that lacks those of a majority. Two directories cannot both have them.
func (w *Writer) checkShared(ctx context.Context, a admission) (refusal, _ error) {
	marked := map[engine.NodeID]bool{}
	for o, err := range a.Store.List(ctx, a.key(nodesDir), "") {
		if err != nil {
			return nil, err
		}
		marked[engine.NodeID(o.Name)] = true
	}
	if self := w.Node.ID(); !marked[self] {
		if a.refusal == nil { // it has had the mark
			return nil, ErrReplaced
		}
		if err := a.PutMark(ctx, a.key(nodesDir+string(self))); err != nil {
			return nil, err
		}
		marked[self] = true
	}
	groups, err := w.Node.Groups(ctx)
	nodes, seen := map[engine.NodeID]bool{}, 0
	for _, g := range groups {
		for _, id := range g.Placed {
			if !nodes[id] && marked[id] {
				seen++
			}
			nodes[id] = true
		}
	}
	if 2*seen <= len(nodes) {
		refusal = fmt.Errorf("only %d of %d nodes have written to the place that this node sees as backup.to: all nodes need the same backup block, and must share its directory", seen, len(nodes))
	}
	return refusal, err
}

// complain logs a failure, but one a minute at most, because a store that is away fails every group.
func (w *Writer) complain(group string, err error) {
	w.Metrics.failures.Add(1)
	if last := w.complained.Load(); (last == nil || time.Since(*last) >= w.Pace.minute()) && w.complained.CompareAndSwap(last, new(time.Now())) {
		w.Logger.Error("the continuous backup fails", "group", group, "err", err)
	}
}

// inTurn calls a function while it holds one of the tokens.
func inTurn(ctx context.Context, turns chan struct{}, f func() error) error {
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Metrics describes a node's writers for Prometheus.
type Metrics struct {
	shippers       sync.Map // a set of the *shipper that run
	failures, gaps atomic.Int64
}

var (
	lagMetric    = prometheus.NewDesc("diarchy_archive_lag_seconds", "For how long the continuous backup has lacked entries of a group that this node leads, or whose leader does not archive it.", []string{"group"}, nil)
	forkedMetric = prometheus.NewDesc("diarchy_archive_forked",
		"1 while the continuous backup of a group that this node leads has forked, and its line is not the chosen one.",
		[]string{"group"}, nil)
	faultyMetric = prometheus.NewDesc("diarchy_archive_faulty",
		"1 while the continuous backup of a group that this node leads has lost objects, or gets no states or no progress.",
		[]string{"group"}, nil)
	failuresMetric = prometheus.NewDesc("diarchy_archive_failures_total", "Attempts of this node to write to the continuous backup that have failed.", nil, nil)
	gapsMetric     = prometheus.NewDesc("diarchy_archive_gaps_total", "Times that this node had to leave a gap in the continuous backup of a group.", nil, nil)
)

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(c chan<- *prometheus.Desc) {
	c <- lagMetric
	c <- forkedMetric
	c <- faultyMetric
	c <- failuresMetric
	c <- gapsMetric
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(c chan<- prometheus.Metric) {
	c <- prometheus.MustNewConstMetric(failuresMetric, prometheus.CounterValue, float64(m.failures.Load()))
	c <- prometheus.MustNewConstMetric(gapsMetric, prometheus.CounterValue, float64(m.gaps.Load()))
	type gauge struct {
		desc  *prometheus.Desc
		group string
	}
	gauges := map[gauge]float64{} // a closed replica's shipper may still be there beside the next
	for key := range m.shippers.Range {
		s := key.(*shipper)
		set := func(desc *prometheus.Desc, value float64) {
			g := gauge{desc, s.group.Identity().Name}
			gauges[g] = max(gauges[g], value)
		}
		if lag := s.feed.Lag(); lag != nil {
			set(lagMetric, lag.For.Seconds())
		}
		if check := s.feed.Check(); check != nil {
			set(forkedMetric, oneIf(check.Forked))
			set(faultyMetric, oneIf(check.Fault != ""))
		}
	}
	for g, value := range gauges {
		c <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, value, g.group)
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
