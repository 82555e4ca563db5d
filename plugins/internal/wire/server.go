package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"runtime"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// Events connects a Server with its owner. Each field may be nil.
type Events struct {
	// Opening is called before the machine's Open.
	Opening func()
	// Lane is a listener to which the host may connect to send batches and queries without
	// gRPC; nil for none.
	Lane net.Listener
	// HostGone is called when the call Attend ends, which means that the host has
	// ended.
	HostGone func()
	// Copying is called before a snapshot or a restore, and its result afterwards.
	Copying func() (done func())
}

// Server is the plugin's side. It serves one machine to one host.
type Server struct {
	fsmpb.UnimplementedMachineServer
	machine fsm.Machine
	events  Events

	commands, queries, next fsm.Examples             // set by Open
	invariant               fsm.Invariant            // likewise
	selects                 fsm.Select               // likewise
	takeOver                fsm.TakeOver             // likewise
	size                    func() int64             // likewise
	failing                 func() fsm.FailingTimers // likewise
	noticeFailure           func() string            // likewise
	checkFile               fsm.CheckFile            // likewise

	// Open also sets these. They decide in which portions a batch is executed.
	durable     bool
	resultBytes int

	// state is locked by calls that must not overlap. A correct host never lets them overlap. The
	// lock protects the machine from a faulty host.
	state sync.Mutex
}

// Register serves m on s, which must have been made with [ServerOptions].
func Register(s grpc.ServiceRegistrar, m fsm.Machine, events Events) {
	fsmpb.RegisterMachineServer(s, &Server{machine: m, events: events})
}

// Open implements the service.
func (s *Server) Open(ctx context.Context, r *fsmpb.OpenRequest) (*fsmpb.OpenReply, error) {
	if s.events.Opening != nil {
		s.events.Opening()
	}
	s.state.Lock()
	defer s.state.Unlock()
	if l, ok := s.machine.(fsm.Limited); ok && r.GetCommandBytes() > 0 {
		l.SetLimits(int(r.GetCommandBytes()), int(r.GetResultBytes()))
	}
	o, err := s.machine.Open(fsm.WithDir(ctx, r.GetDir()))
	s.commands, s.queries, s.next, s.invariant, s.selects, s.size = o.Commands, o.Queries, o.Next, o.Invariant, o.Select, o.Size
	s.durable, s.resultBytes, s.failing = o.Capabilities.Durable, int(r.GetResultBytes()), o.FailingTimers
	s.checkFile = o.CheckFile
	s.noticeFailure = o.NoticeFailure
	s.takeOver = o.TakeOver
	if s.events.Lane != nil {
		go s.serveLane(s.events.Lane)
	}
	return &fsmpb.OpenReply{
		Name: o.Name, Version: o.Version, Host: o.Host, Failure: failureOf(err), Lane: s.events.Lane != nil, LaneQueries: s.events.Lane != nil,
		StateBytes: s.stateBytes(err), Waiting: o.Waiting[max(0, len(o.Waiting)-waitingMax):], Interpreter: interpreter(s.machine),
		SnapshotCopies: uint32(max(0, o.SnapshotCopies)),
		Capabilities: &fsmpb.Capabilities{
			Digest: o.Capabilities.Digest, Durable: o.Capabilities.Durable, Ticks: o.Capabilities.Ticks,
			Events: o.Capabilities.Events, Callers: o.Capabilities.Callers, Invariant: o.Invariant != nil, Next: o.Next != nil,
			Commands: o.Commands != nil, Queries: o.Queries != nil, Quota: o.Size != nil, QueriesIgnoreTime: o.Capabilities.QueriesIgnoreTime,
			KeepsValues: o.Capabilities.KeepsValues,
			Waiting:     o.Capabilities.Waiting, Sql: o.Capabilities.SQL, LateTimers: o.Capabilities.LateTimers, TakeOver: o.TakeOver != nil,
			CanonicalSnapshots: o.Capabilities.CanonicalSnapshots, CheckFile: o.CheckFile != nil, TypedCalls: o.Capabilities.TypedCalls,
			BatchedNotices: o.Capabilities.BatchedNotices, RejectionsChangeState: o.Capabilities.RejectionsChangeState,
			Fingerprints: o.Capabilities.Fingerprints, Seeded: o.Capabilities.Seeded,
		},
	}, nil
}

// waitingMax is how many waiting calls fit into the reply to Open. The host ends the others as unknown.
const waitingMax = 500_000

// interpreter names Go's version, and that of what else decides the machine's results.
func interpreter(m fsm.Machine) string {
	if i, ok := m.(fsm.Interpreted); ok {
		return runtime.Version() + ", " + strings.ToValidUTF8(i.Interpreter(), "\uFFFD")
	}
	return runtime.Version()
}

// stateBytes returns the size of the state after a call that has returned err. The caller holds the
// lock "state".
func (s *Server) stateBytes(err error) int64 {
	if err != nil || s.size == nil {
		return 0
	}
	return s.size()
}

// Apply implements the service.
func (s *Server) Apply(stream grpc.BidiStreamingServer[fsmpb.ApplyRequest, fsmpb.ApplyReply]) error {
	return s.serve(stream.Context(), stream)
}

// serveLane serves the host's connections to Events.Lane. The first connection carries batches,
// and the second one queries.
func (s *Server) serveLane(l net.Listener) {
	defer l.Close()
	conn, err := l.Accept()
	if err != nil {
		return
	}
	lane := blocking(conn)
	defer lane.Close()
	go s.acceptQueries(l)
	// The host notices the end of the connection and reports the reason.
	_ = s.serve(context.Background(), newLane(lane, fsmpb.RequestBytesMax))
}

// serve receives, executes and answers one batch at a time. If the host sends further
// batches ahead, they wait in the stream.
func (s *Server) serve(ctx context.Context, stream batches) error {
	var in batchIn
	defer in.reset()
	var results []fsm.Result
	timers := progress{stream: stream}
	ctx = fsm.WithProgress(ctx, timers.add)
	for {
		in.reset()
		for !in.last {
			if err := stream.RecvMsg(&in); err == io.EOF {
				return nil
			} else if err != nil {
				return err
			}
		}
		results = resultsFor(results, len(in.entries))
		reply := replier{stream: stream, results: results, next: resultsOut{batch: in.batch}}
		timers.begin(in.batch)
		size, failing, err := s.execute(ctx, &in, results, reply.deliver)
		if err != nil {
			return stream.SendMsg(&resultsOut{batch: in.batch, last: true, failure: encodeFailure(err)})
		}
		if err := reply.finish(size, failing); err != nil {
			return err
		}
	}
}

// resultsFor returns n empty results, or one for a tick (n = 0). It uses the memory of the
// given slice if that is large enough.
func resultsFor(reused []fsm.Result, n int) []fsm.Result {
	n = max(n, 1)
	clear(reused)
	if cap(reused) < n {
		return make([]fsm.Result, n)
	}
	return reused[:n]
}

// execute runs a batch on the machine, and returns the size of its state. A durable machine gets the
// batch whole, because it stores it in one transaction.
func (s *Server) execute(
	ctx context.Context, in *batchIn, results []fsm.Result, deliver portion.Deliver,
) (size int64, failing handlerFailures, err error) {
	s.state.Lock()
	defer s.state.Unlock()
	b := fsm.Batch{Entries: in.entries, Time: in.time, Host: in.host, Notices: in.notices, Late: in.late, Seed: in.seed}
	if s.durable {
		err = portion.Call(ctx, s.machine, b, results)
	} else {
		err = portion.Apply(ctx, s.machine, b, results, s.resultBytes, deliver)
	}
	if c, ok := errors.AsType[*fsm.Crash](err); ok && c.Stack != "" {
		fmt.Fprintf(log.Writer(), "%s\n\n%s", c.Text, c.Stack) // as the runtime would, so the node makes one record of it
	}
	if err == nil {
		failing = handlerFailuresOf(s.failing, s.noticeFailure)
	}
	return s.stateBytes(err), failing, err
}

// Query implements the service.
func (s *Server) Query(ctx context.Context, q *fsmpb.QueryRequest) (*fsmpb.QueryReply, error) {
	v, err := s.query(ctx, fsm.Query{Data: q.GetData(), Index: q.GetIndex(), Time: q.GetTime()})
	return &fsmpb.QueryReply{Value: v, Failure: failureOf(err)}, nil
}

func (s *Server) query(ctx context.Context, q fsm.Query) ([]byte, error) {
	v, err := s.machine.Query(ctx, q)
	if err == nil && len(v) > fsmpb.ResultBytesMax {
		err = fmt.Errorf("answer too large (%d > %d)", len(v), fsmpb.ResultBytesMax)
	}
	if err != nil {
		return nil, err
	}
	return v, nil
}

// Snapshot implements the service.
func (s *Server) Snapshot(q *fsmpb.SnapshotRequest, stream grpc.ServerStreamingServer[fsmpb.SnapshotReply]) error {
	if s.events.Copying != nil {
		defer s.events.Copying()()
	}
	ctx := stream.Context()
	if q.GetHandover() {
		ctx = fsm.WithHandover(ctx, fsm.Handover{})
	}
	if q.GetPages() {
		ctx = fsm.WithPages(ctx)
	}
	if q.GetFingerprint() {
		ctx = fsm.WithFingerprint(ctx)
	}
	snap, err := s.capture(ctx)
	if err != nil {
		return stream.Send(&fsmpb.SnapshotReply{Failure: failureOf(err), Intact: errors.Is(err, fsm.ErrUnsavable)})
	}
	defer snap.Release()
	if err := stream.Send(&fsmpb.SnapshotReply{Captured: true}); err != nil {
		return err
	}
	w := newChunkWriter(func(chunk []byte) error {
		return stream.Send(&fsmpb.SnapshotReply{Chunk: chunk})
	})
	_, err = snap.WriteTo(w)
	if err == nil {
		err = w.flush()
	}
	if err != nil {
		return stream.Send(&fsmpb.SnapshotReply{Failure: failureOf(err)})
	}
	return stream.Send(&fsmpb.SnapshotReply{End: true, Size: w.written})
}

func (s *Server) capture(ctx context.Context) (fsm.Snapshot, error) {
	s.state.Lock()
	defer s.state.Unlock()
	return s.machine.Snapshot(ctx)
}

// Restore implements the service.
func (s *Server) Restore(stream grpc.ClientStreamingServer[fsmpb.RestoreRequest, fsmpb.RestoreReply]) error {
	if s.events.Copying != nil {
		defer s.events.Copying()()
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	info := fsm.SnapshotInfo{
		Index: first.GetInfo().GetIndex(), Time: first.GetInfo().GetTime(),
		Name: first.GetInfo().GetName(), Version: first.GetInfo().GetVersion(),
		Size: first.GetInfo().GetSize(), Host: first.GetInfo().GetHost(),
	}
	ctx, r := stream.Context(), &chunkReader{next: stream.Recv}
	if drop := first.GetInfo().GetDropFields(); len(drop) > 0 {
		ctx = fsm.WithHandover(ctx, fsm.Handover{DropFields: drop})
	}
	s.state.Lock()
	err = s.machine.Restore(ctx, info, r)
	size := s.stateBytes(err)
	s.state.Unlock()
	if err == nil {
		// The machine may have stopped reading before the end of the snapshot. Read the rest, so that
		// damage in the rest is detected.
		_, err = io.Copy(io.Discard, r)
	}
	return stream.SendAndClose(&fsmpb.RestoreReply{Failure: failureOf(err), StateBytes: size})
}

// Digest implements the service.
func (s *Server) Digest(ctx context.Context, _ *fsmpb.DigestRequest) (*fsmpb.DigestReply, error) {
	s.state.Lock()
	defer s.state.Unlock()
	d, err := s.machine.Digest(ctx)
	return &fsmpb.DigestReply{Digest: d, Failure: failureOf(err)}, nil
}

// Close implements the service. It does not wait for unfinished calls.
func (s *Server) Close(context.Context, *fsmpb.CloseRequest) (*fsmpb.CloseReply, error) {
	return &fsmpb.CloseReply{Failure: failureOf(s.machine.Close())}, nil
}

// Attend implements the service.
func (s *Server) Attend(_ *fsmpb.AttendRequest, stream grpc.ServerStreamingServer[fsmpb.AttendReply]) error {
	// An error means that the call has ended already, which is what we wait for.
	_ = stream.Send(&fsmpb.AttendReply{})
	<-stream.Context().Done()
	if s.events.HostGone != nil {
		s.events.HostGone()
	}
	return nil
}

func encodeFailure(err error) []byte {
	b, _ := proto.Marshal(failureOf(err)) // cannot fail: the text is valid UTF-8
	return b
}

// failureOf converts the machine's error into a Failure; nil for none.
func failureOf(err error) *fsmpb.Failure {
	if err == nil {
		return nil
	}
	f := &fsmpb.Failure{
		Unsupported: errors.Is(err, fsm.ErrUnsupported),
		Damaged:     errors.Is(err, fsm.ErrDamaged),
		Message:     strings.ToValidUTF8(err.Error(), "\uFFFD"),
	}
	if c, ok := errors.AsType[*fsm.Crash](err); ok {
		f.Crash = &fsmpb.Crash{
			Source: fsmpb.Crash_Source(c.Source), Cause: fsmpb.Crash_Cause(c.Cause), Command: c.Command, Text: strings.ToValidUTF8(c.Text, "\uFFFD"),
		}
	}
	return f
}
