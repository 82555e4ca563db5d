package backup

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// A backup may take any time, but none of its steps may stand still. Work runs under a watchdog
// (watch), and at each sign of progress it says how long the next sign may take (expect).
const (
	// stallMax is the limit for a call to a disk, and for an answer from S3.
	stallMax = time.Minute
	// sendStallMax is the limit while an upload sends data.
	sendStallMax = 30 * time.Second
	// quietMax is the limit for steps that show no progress until they end: a leader writes a group's
	// state, or the disk syncs the backup. It is above silenceMax, which gives up only one group.
	quietMax = silenceMax + time.Minute
	// cleanUpWithin is how long cancelled work may take to remove its files.
	cleanUpWithin = 3 * time.Second
)

type watchdog struct {
	mu     sync.Mutex
	timer  *time.Timer // nil once the work has been cancelled or has ended
	step   string
	within time.Duration
}

type watchdogKey struct{}

// watch returns the result of work. If the work stalls or ctx ends, watch cancels the work, and
// returns even if the work does not: a call to a failed network drive cannot be interrupted. So the
// work must not share variables with the caller. Nested calls use the outermost watchdog.
func watch[T any](ctx context.Context, step string, work func(context.Context) (T, error)) (T, error) {
	if ctx.Value(watchdogKey{}) != nil {
		expect(ctx, step, stallMax)
		return work(ctx)
	}
	w := &watchdog{step: step, within: stallMax}
	ctx, cancel := context.WithCancelCause(context.WithValue(ctx, watchdogKey{}, w))
	defer cancel(nil)
	w.timer = time.AfterFunc(stallMax, func() { cancel(w.stalled()) })
	defer w.stop()
	var result, none T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = work(ctx)
		done <- err
	}()
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		select {
		case err = <-done:
		case <-time.After(cleanUpWithin):
			return none, context.Cause(ctx)
		}
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return result, err
}

func (w *watchdog) stalled() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return fmt.Errorf("%s: no progress for %s", w.step, w.within)
}

func (w *watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer.Stop()
	w.timer = nil
}

// expect tells the watchdog of ctx, if there is one, that the work has made progress, and how long
// the next sign of progress may take. An empty step means that the current step goes on.
func expect(ctx context.Context, step string, within time.Duration) {
	w, ok := ctx.Value(watchdogKey{}).(*watchdog)
	if !ok {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if step != "" {
		w.step = step
	}
	if w.within = within; w.timer != nil {
		w.timer.Reset(within)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// watchedCluster reports the progress of the transfer of each group. The step "writing" stores the
// group's data.
type watchedCluster struct {
	Cluster
	writing string
}

func (c watchedCluster) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	expect(ctx, "list the groups", stallMax)
	defer expect(ctx, c.writing, stallMax)
	return c.Cluster.Groups(ctx)
}

func (c watchedCluster) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	reading := "read group " + group
	expect(ctx, reading, quietMax)
	defer expect(ctx, c.writing, stallMax)
	return c.Cluster.Backup(ctx, group, writerFunc(func(b []byte) (int, error) {
		expect(ctx, c.writing, stallMax)
		defer expect(ctx, reading, quietMax)
		return w.Write(b)
	}))
}

// watchedFile reports each read as progress.
type watchedFile struct {
	ctx  context.Context
	file io.ReaderAt
}

func (f watchedFile) ReadAt(b []byte, at int64) (int, error) {
	expect(f.ctx, "", stallMax)
	return f.file.ReadAt(b, at)
}

// watchedTransport reports the progress of HTTP requests and their answers.
type watchedTransport struct{ http.RoundTripper }

func (t watchedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	expect(ctx, "", stallMax)
	if r.Body != nil && r.Body != http.NoBody {
		r = r.WithContext(ctx) // a copy: a RoundTripper must not change the request
		r.Body = watchedBody{r.Body, ctx, sendStallMax}
	}
	answer, err := t.RoundTripper.RoundTrip(r)
	if err == nil {
		expect(ctx, "", stallMax)
		answer.Body = watchedBody{answer.Body, ctx, stallMax}
	}
	return answer, err
}

type watchedBody struct {
	io.ReadCloser
	ctx    context.Context
	within time.Duration // until the next read
}

func (b watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.within = stallMax
	}
	expect(b.ctx, "", b.within)
	return n, err
}
