package wire

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/exception"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// Client is the host's end of the connection to a plugin. It implements fsm.Machine: the
// plugin's machine executes the calls. After the connection breaks or the plugin violates
// the protocol, every call returns the same error, which wraps fsm.ErrLost.
type Client struct {
	rpc     fsmpb.MachineClient
	explain func(cause error) error

	// life ends when the machine is lost or closed. Every call ends with it.
	life context.Context
	end  context.CancelFunc

	// lane opens a lane: a connection that carries batches or queries without gRPC (lane.go).
	// It is nil if the host uses only gRPC.
	lane          func(context.Context) (net.Conn, error)
	replyBytesMax int
	// commandBytes and resultBytes are the group's limits. Open sends them to the plugin.
	commandBytes, resultBytes int
	interpreter               string // set by Open
	// isReader and hasReaders are OpenRequest.reader and OpenReply.readers.
	isReader, hasReaders bool

	// apply carries the batches: Begin sends them, Finish receives the results.
	apply  batches
	begun  uint64
	done   uint64
	out    batchOut
	in     resultsIn
	closed atomic.Bool
	// size is the size of the machine's state, from the newest reply that can change it.
	size atomic.Int64
	// failing is from the newest batch. Only the goroutine that finishes batches uses it.
	failing handlerFailures
	// onProgress, if set, is called whenever the plugin tells that timers have fired.
	onProgress func()
	// queries sends queries over a second lane. It is nil if queries use gRPC.
	queries *queries
	// calls limits the queries over gRPC, whose answers the plugin queues without a limit.
	calls places

	breaking sync.Once
	broken   atomic.Pointer[error]
}

var (
	errClosed = errors.New("closed")
	// errEnded has the status code that gRPC returns when the process has ended.
	errEnded = status.Error(codes.Unavailable, "the plugin ended the exchange")
)

// NewClient returns a Client for a connection that was made with [DialOptions]. ctx limits
// only NewClient itself.
//
// NewClient also starts the call Attend. When this call ends, the plugin knows that the host
// is gone.
//
// When the machine is lost, the function "explain" is called once. It may wait for more
// information, and returns the error to report. If explain is nil, the cause itself is
// reported.
func NewClient(ctx context.Context, conn grpc.ClientConnInterface, explain func(cause error) error) (*Client, error) {
	if explain == nil {
		explain = func(cause error) error { return cause }
	}
	c := &Client{rpc: fsmpb.NewMachineClient(conn), explain: explain, calls: newPlaces(nil)}
	c.life, c.end = context.WithCancel(context.Background())
	stop := context.AfterFunc(ctx, c.end)
	defer stop()
	stream, err := c.rpc.Attend(c.life, &fsmpb.AttendRequest{})
	if err == nil {
		// Wait for the plugin's first message. Before that, the plugin would not notice that
		// the host is gone.
		_, err = stream.Recv()
	}
	if err != nil {
		c.end()
		return nil, fmt.Errorf("attend: %w", plain(err))
	}
	return c, nil
}

// SetLimits implements fsm.Limited.
func (c *Client) SetLimits(commandBytes, resultBytes int) {
	c.commandBytes, c.resultBytes = commandBytes, min(resultBytes, fsmpb.ResultBytesMax)
}

// Open implements fsm.Machine.
func (c *Client) Open(ctx context.Context) (fsm.Opened, error) {
	ctx, cancel := c.within(ctx)
	defer cancel()
	r, err := c.rpc.Open(ctx, &fsmpb.OpenRequest{
		Reader: c.isReader,
		Dir:    fsm.Dir(ctx), CommandBytes: int64(c.commandBytes), ResultBytes: int64(c.resultBytes),
	})
	if err != nil {
		return fsm.Opened{}, c.lost(fmt.Errorf("open: %w", plain(err)))
	}
	if err := errorOf(r.GetFailure()); err != nil {
		if q, ok := err.(exception.Quoted); ok { // the machine has had no command yet, so the log may quote it
			err = errors.New(string(q))
		}
		return fsm.Opened{}, err
	}
	if c.apply, err = c.batches(ctx, r.GetLane()); err != nil {
		return fsm.Opened{}, c.lost(fmt.Errorf("apply: %w", plain(err)))
	}
	if c.lane != nil && r.GetLaneQueries() {
		conn, err := c.dialLane(ctx)
		if err != nil {
			return fsm.Opened{}, c.lost(fmt.Errorf("query: %w", plain(err)))
		}
		c.queries = newQueries(c, conn)
	}
	c.interpreter = fmt.Sprintf("%.64s", strings.Map(printable, r.GetInterpreter()))
	c.hasReaders = r.GetReaders()
	var size func() int64
	if c.size.Store(r.GetStateBytes()); r.GetCapabilities().GetQuota() {
		size = c.size.Load
	}
	failing, noticeFailure := c.failing.accessors(r.GetCapabilities())
	return fsm.Opened{
		Name: r.GetName(), Version: r.GetVersion(), Host: r.GetHost(), Waiting: r.GetWaiting(), Size: size, FailingTimers: failing,
		SnapshotCopies: int(min(r.GetSnapshotCopies(), snapshotCopiesMax)), NoticeFailure: noticeFailure,

		Commands:  c.examples(r.GetCapabilities().GetCommands(), &fsmpb.ExamplesRequest{}),
		Queries:   c.examples(r.GetCapabilities().GetQueries(), &fsmpb.ExamplesRequest{Queries: true}),
		Next:      c.examples(r.GetCapabilities().GetNext(), &fsmpb.ExamplesRequest{Next: true}),
		Invariant: c.invariant(r.GetCapabilities().GetInvariant()),
		Select:    c.selects(r.GetCapabilities().GetSql()),
		CheckFile: c.checkFile(r.GetCapabilities().GetCheckFile()),
		TakeOver:  c.takeOver(r.GetCapabilities().GetTakeOver()),

		Capabilities: capabilitiesOf(r.GetCapabilities()),
	}, nil
}

// UseLane makes the client send batches and queries over lanes (lane.go) instead of gRPC, as far
// as the plugin supports this. Call it before Open. The function "dial" connects to the plugin's
// socket [LaneName].
// replyBytesMax is the argument of [DialOptions].
func (c *Client) UseLane(dial func(context.Context) (net.Conn, error), replyBytesMax int) {
	c.lane, c.replyBytesMax = dial, cmp.Or(replyBytesMax, fsmpb.ReplyBytesMax)
}

// OnProgress sets a function that is called whenever the plugin tells that a batch is not hung. Call it before Open.
func (c *Client) OnProgress(f func()) { c.onProgress = f }

// batches opens the connection for batches. The connection stays open until the machine
// is closed or lost.
func (c *Client) batches(ctx context.Context, offered bool) (batches, error) {
	if c.lane == nil || !offered {
		return c.rpc.Apply(c.life)
	}
	conn, err := c.dialLane(ctx)
	if err != nil {
		return nil, err
	}
	return newLane(conn, c.replyBytesMax), nil
}

// dialLane opens a connection that stays open until the machine is closed or lost.
func (c *Client) dialLane(ctx context.Context) (net.Conn, error) {
	conn, err := c.lane(ctx)
	if err == nil {
		context.AfterFunc(c.life, func() { _ = conn.Close() })
	}
	return conn, err
}

// Apply implements fsm.Machine. If ctx ends before the answer arrives, it is unknown
// what was executed, so the machine is lost.
func (c *Client) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	return c.ApplyInPortions(ctx, b, results, nil, nil)
}

// ApplyInPortions implements portion.Streamer. It hands results and outputs over as their messages arrive, so
// the host's memory is bounded with any plugin. If both functions are nil, everything stays in the results.
func (c *Client) ApplyInPortions(ctx context.Context, b fsm.Batch, results []fsm.Result, deliver portion.Deliver, early portion.Early) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if ctx.Done() != nil {
		stop := context.AfterFunc(ctx, func() {
			c.lost(fmt.Errorf("apply was cancelled: %w", context.Cause(ctx)))
		})
		defer stop()
	}
	if err := c.Begin(b); err != nil {
		return err
	}
	return c.finish(ctx, results, deliver, early)
}

// Begin sends a batch. It may be called before earlier batches are answered. Begin and
// [Client.Finish] may run in two different goroutines. If one goroutine calls both, the
// batches in flight must fit into the flow-control windows: otherwise Begin waits for the
// plugin, and the plugin for Finish.
//
// A group sends one batch at a time all the same. With two in flight, its callers split into more
// and smaller batches, which costs what the overlap saves.
func (c *Client) Begin(b fsm.Batch) error {
	if c.apply == nil {
		return c.lost(errors.New("apply before open"))
	}
	c.begun++
	c.out.batch, c.out.bytes = c.begun, 0
	first := 0
	for i := range b.Entries {
		n := sizeItem(sizeEntry(&b.Entries[i]))
		if n > fsmpb.EntryBytesMax {
			return c.lost(fmt.Errorf("a command of %d bytes exceeds the limit of %d for plugins", len(b.Entries[i].Data), fsmpb.EntryBytesMax))
		}
		if i > first && c.out.bytes+n > fsmpb.ChunkBytes {
			c.out.entries = b.Entries[first:i]
			if err := c.send(); err != nil {
				return err
			}
			first, c.out.bytes = i, 0
		}
		c.out.bytes += n
	}
	c.out.entries, c.out.last, c.out.time, c.out.host = b.Entries[first:], true, b.Time, b.Host
	c.out.notices, c.out.late, c.out.seed = b.Notices, b.Late, b.Seed
	err := c.send()
	c.out = batchOut{}
	return err
}

// send sends c.out, a part of a batch. If the stream has ended, send returns no error: Finish
// then receives the reason.
func (c *Client) send() error {
	err := c.apply.SendMsg(&c.out)
	if err == nil || err == io.EOF {
		return nil
	}
	return c.lost(fmt.Errorf("apply: %w", plain(err)))
}

// Finish receives the results of the oldest unanswered batch, one for each entry.
func (c *Client) Finish(results []fsm.Result) error {
	return c.finish(context.Background(), results, nil, nil)
}

func (c *Client) finish(ctx context.Context, results []fsm.Result, deliver portion.Deliver, early portion.Early) error {
	held := portion.Held{Results: results, Deliver: deliver}
	c.done++
	clear(results)
	c.in = resultsIn{results: results, keepsAll: deliver == nil}
	for !c.in.last {
		err := c.apply.RecvMsg(&c.in)
		if err == io.EOF {
			err = errEnded
		}
		if err != nil {
			return c.lost(fmt.Errorf("apply: %w", plain(err)))
		}
		if c.in.batch != c.done {
			return c.lost(fmt.Errorf("apply: answer to batch %d, expected %d", c.in.batch, c.done))
		}
		if c.in.fired > 0 {
			if c.onProgress != nil {
				c.onProgress()
			}
			fsm.TimersFired(ctx, c.in.fired)
		}
		if deliver != nil && c.in.failure == nil && c.in.filled < len(results) {
			if err := c.in.handOver(&held, early); err != nil {
				return c.lost(fmt.Errorf("apply: %w", err))
			}
		}
	}
	if c.in.failure != nil {
		return c.lost(fmt.Errorf("apply: %w", errorOf(c.in.failure)))
	}
	if c.in.filled != len(results) {
		return c.lost(fmt.Errorf("apply: %d results, expected %d", c.in.filled, len(results)))
	}
	c.size.Store(c.in.state)
	c.failing = c.in.failing
	c.in = resultsIn{}
	return nil
}

// Query implements fsm.Machine.
func (c *Client) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if c.queries != nil {
		if answer, sent, err := c.queries.ask(ctx, q); sent {
			return answer, err
		}
	}
	taken := c.calls.take(ctx.Done())
	if taken == nil {
		return nil, ctx.Err()
	}
	defer taken.leave()
	r, err := c.rpc.Query(ctx, &fsmpb.QueryRequest{Data: q.Data, Index: q.Index, Time: q.Time})
	if err != nil {
		return nil, c.failed(ctx, "query", err)
	}
	return r.GetValue(), errorOf(r.GetFailure())
}

// QueryAsync runs many queries. It calls done once for each query, from any goroutine. done
// must not block.
func (c *Client) QueryAsync(ctx context.Context, queries []fsm.Query, done func(i int, answer []byte, err error)) {
	first := 0
	if c.queries != nil {
		first = c.queries.askAll(ctx, queries, done)
	}
	for i := first; i < len(queries); i++ {
		q := queries[i]
		q.Data = bytes.Clone(q.Data) // the read may fail, and its caller reuse the bytes, before they are sent
		go func() {
			answer, err := c.Query(ctx, q)
			done(i, answer, err)
		}()
	}
}

// Digest implements fsm.Machine.
func (c *Client) Digest(ctx context.Context) ([]byte, error) {
	r, err := c.rpc.Digest(ctx, &fsmpb.DigestRequest{})
	if err != nil {
		return nil, c.failed(ctx, "digest", err)
	}
	return r.GetDigest(), errorOf(r.GetFailure())
}

// CloseTimeout is how long Close waits for the machine to close.
const CloseTimeout = 2 * time.Second

// Close implements fsm.Machine. Unfinished calls return an error. Close returns the
// machine's own error, or nil if the machine is already lost.
func (c *Client) Close() error {
	if c.closed.Swap(true) || c.broken.Load() != nil {
		c.end()
		return nil
	}
	ctx, cancel := context.WithTimeout(c.life, CloseTimeout)
	defer cancel()
	r, err := c.rpc.Close(ctx, &fsmpb.CloseRequest{})
	c.end()
	if c.broken.Load() != nil {
		return nil
	}
	if err != nil {
		return fmt.Errorf("close: %w", plain(err))
	}
	return errorOf(r.GetFailure())
}

// Abort loses the machine at once, also within a call. Close would wait for that call. Any goroutine may call it.
func (c *Client) Abort(cause error) { _ = c.lost(cause) }

// within returns a context that ends with ctx or when the machine is closed or lost.
func (c *Client) within(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(c.life, cancel)
	return ctx, func() { stop(); cancel() }
}

// failed decides whether only this call failed or the machine is lost.
func (c *Client) failed(ctx context.Context, call string, err error) error {
	if c.life.Err() != nil {
		return c.lost(errClosed)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	switch status.Code(err) {
	case codes.Unimplemented:
		return fsm.ErrUnsupported
	case codes.DeadlineExceeded: // gRPC's timer can fire before ctx ends
		return fmt.Errorf("%s: %w", call, context.DeadlineExceeded)
	case codes.Canceled:
		return fmt.Errorf("%s: %w", call, context.Canceled)
	case codes.ResourceExhausted:
		return fmt.Errorf("%s: %w", call, plain(err))
	}
	return c.lost(fmt.Errorf("%s: %w", call, plain(err)))
}

// The method "lost" records the error that all calls return from now on, and ends the
// running calls.
func (c *Client) lost(cause error) error {
	c.breaking.Do(func() {
		if c.closed.Load() {
			cause = errClosed
		} else {
			cause = c.explain(cause)
		}
		err := fmt.Errorf("%w: %w", fsm.ErrLost, cause)
		c.broken.Store(&err)
		c.end()
	})
	return *c.broken.Load()
}

// errorOf converts a Failure into the machine's error.
func errorOf(f *fsmpb.Failure) error {
	switch {
	case f == nil:
		return nil
	case f.GetCrash() != nil:
		c := f.GetCrash()
		return &fsm.Crash{Source: fsm.CrashSource(c.GetSource()), Cause: fsm.CrashCause(c.GetCause()), Command: c.GetCommand(),
			Text: fmt.Sprintf("%.8192s", c.GetText()), Detail: fmt.Sprintf("%.16384s", f.GetMessage())}
	case f.GetDamaged():
		return damaged(f.GetMessage())
	case !f.GetUnsupported():
		return exception.Quoted(f.GetMessage())
	case f.GetMessage() == fsm.ErrUnsupported.Error():
		return fsm.ErrUnsupported
	}
	return unsupported(f.GetMessage())
}

// unsupported is an ErrUnsupported with the machine's own text.
type unsupported string

func (e unsupported) Error() string { return string(e) }
func (e unsupported) Unwrap() error { return fsm.ErrUnsupported }

// plain removes the text that gRPC adds to an error. errors.Is and status.Code still
// work.
func plain(err error) error {
	if s, ok := status.FromError(err); ok {
		return &statusError{s}
	}
	return err
}

type statusError struct{ *status.Status }

func (e *statusError) Error() string              { return e.Message() }
func (e *statusError) GRPCStatus() *status.Status { return e.Status }

// HasReaders reports whether further processes of the plugin can answer its queries. Call it after Open.
func (c *Client) HasReaders() bool { return c.hasReaders }

// OpenReader opens the plugin only for queries, beside the process that has this directory open.
func (c *Client) OpenReader(ctx context.Context, dir string) error {
	c.isReader = true
	_, err := c.Open(fsm.WithDir(ctx, dir))
	return err
}

// SlowQuery describes the oldest query on the lane that has no answer, even if its caller has left. Without
// one, "since" is zero.
func (c *Client) SlowQuery() (name string, since time.Time) {
	if c.queries == nil {
		return "", time.Time{}
	}
	return c.queries.unanswered.oldest()
}

// Interpreter returns what runs the plugin's program, or "" if the plugin has not said so. Call it after Open.
func (c *Client) Interpreter() string { return c.interpreter }

func printable(r rune) rune {
	if !unicode.IsPrint(r) {
		return ' '
	}
	return r
}
