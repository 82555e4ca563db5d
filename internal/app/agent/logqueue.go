package agent

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// logQueueBytes and logQueueLines bound what waits for the log's reader. Further lines are dropped.
	logQueueBytes = 4 << 20
	logQueueLines = 16 << 10
	// A caller waits until its line is written, so that a crash does not lose it. But all callers together
	// wait only for logWaitMax in each logWaitPeriod, so a slow reader cannot slow the node down.
	logWaitMax    = 100 * time.Millisecond
	logWaitPeriod = 10 * time.Second
	// logFlush is how long a stopping node waits for the reader.
	logFlush = 2 * time.Second
	// logDropsReported is how long the node's status reports dropped lines after the reader has caught up.
	logDropsReported = 5 * time.Minute
)

// logQueue stands between the logger and its output, whose reader may hang. Each Write has one line.
type logQueue struct {
	out io.Writer
	// reportDrops writes a line about dropped lines to "out". It is called in their place.
	reportDrops func(lines int)

	mu      sync.Mutex
	lines   []queuedLine // the first is being written; a goroutine runs while there are any
	bytes   int
	dropped uint64 // since the start

	recentDrops int
	droppedAt   time.Time
	unreported  int // the sum of droppedAfter in lines; not zero until the reader has caught up

	waited      time.Duration
	periodBegan time.Time
}

type queuedLine struct {
	text         []byte
	written      chan struct{}
	droppedAfter int
}

// Write implements io.Writer. It never fails.
func (q *logQueue) Write(line []byte) (int, error) {
	if written, patience := q.add(line); written != nil && patience > 0 {
		began := time.Now()
		awaitFor(written, patience)
		q.mu.Lock()
		q.waited += time.Since(began)
		q.mu.Unlock()
	}
	return len(line), nil
}

// add returns a channel that is closed when the line is written, and how long the caller may wait for
// that. The channel is nil if the line was dropped.
func (q *logQueue) add(line []byte) (written chan struct{}, patience time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, n := time.Now(), len(q.lines)
	if n >= logQueueLines || n > 0 && q.bytes+len(line) > logQueueBytes {
		q.recentDrops, q.droppedAt = q.recentDropsAt(now)+1, now
		q.lines[n-1].droppedAfter++
		q.unreported++
		q.dropped++
		return nil, 0
	}
	if now.Sub(q.periodBegan) >= logWaitPeriod {
		q.periodBegan, q.waited = now, 0
	}
	written = make(chan struct{})
	q.lines, q.bytes = append(q.lines, queuedLine{text: bytes.Clone(line), written: written}), q.bytes+len(line)
	if n == 0 {
		go q.drain(q.lines[0])
	}
	return written, logWaitMax - q.waited
}

// drain writes lines until the queue is empty.
func (q *logQueue) drain(line queuedLine) {
	for more := true; more; {
		_, _ = q.out.Write(line.text) // nobody could be told of an error
		q.mu.Lock()
		for q.lines[0].droppedAfter > 0 {
			dropped := q.lines[0].droppedAfter
			q.lines[0].droppedAfter, q.droppedAt = 0, time.Now()
			q.unreported -= dropped
			q.mu.Unlock()
			q.reportDrops(dropped)
			q.mu.Lock()
		}
		close(line.written)
		q.lines[0] = queuedLine{}
		q.lines, q.bytes = q.lines[1:], q.bytes-len(line.text)
		if more = len(q.lines) > 0; more {
			line = q.lines[0]
		}
		q.mu.Unlock()
	}
}

// flush waits for the queued lines, at most for logFlush.
func (q *logQueue) flush() {
	var written chan struct{}
	q.mu.Lock()
	if n := len(q.lines); n > 0 {
		written = q.lines[n-1].written
	}
	q.mu.Unlock()
	if written != nil {
		awaitFor(written, logFlush)
	}
}

func awaitFor(done <-chan struct{}, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}

// droppedTotal returns how many lines were dropped since the start.
func (q *logQueue) droppedTotal() float64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return float64(q.dropped)
}

// droppedLately returns the value for service.NodeInfo.DroppedLogLines.
func (q *logQueue) droppedLately() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.recentDropsAt(time.Now())
}

func (q *logQueue) recentDropsAt(now time.Time) int {
	if q.unreported == 0 && now.Sub(q.droppedAt) >= logDropsReported {
		return 0
	}
	return q.recentDrops
}
