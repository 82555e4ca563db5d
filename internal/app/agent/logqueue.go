package agent

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// logQueueBytes and logQueueLines bound what waits for the log's reader. A full queue drops a quarter at once,
	// so that the log has few gaps.
	logQueueBytes = 4 << 20
	logQueueLines = 16 << 10
	// A caller waits until its line is written, so that a crash does not lose it. But all callers together
	// wait only for logWaitMax in each logWaitPeriod, so a slow reader cannot slow the node down.
	logWaitMax    = 100 * time.Millisecond
	logWaitPeriod = 10 * time.Second
	// A stopping node waits logFlush for the reader. Then it drops all but its last words, and waits logLastFlush.
	logFlush     = time.Second
	logLastFlush = 2 * time.Second
	logLastBytes = 8 << 10
	logLastLines = 32
	// logDropsReported is how long the node's status reports dropped lines after the reader has caught up.
	logDropsReported = 5 * time.Minute
)

// lineKind is the order in which lines are dropped. Within a kind, the oldest go first.
type lineKind int

const (
	printedLine lineKind = iota // ordinary output of a plugin
	ownLine
)

// logQueue stands between the logger and its output, whose reader may hang or be gone.
type logQueue struct {
	out io.Writer
	// reportDrops writes a line about dropped lines to "out". It is called in their place.
	reportDrops func(lines int) error

	mu      sync.Mutex
	lines   [ownLine + 1][]queuedLine // without the one that is being written
	bytes   int
	added   uint64        // the number of the newest line
	covered uint64        // each line up to this number is written, or reported as dropped
	drained chan struct{} // not nil while drain runs, which closes it

	dropped     uint64 // since the start
	lastDropped uint64 // the highest number of a dropped line
	recentDrops int
	droppedAt   time.Time

	waited      time.Duration
	periodBegan time.Time
}

type queuedLine struct {
	number uint64
	text   []byte
	done   chan struct{} // closed when the line is written or dropped
}

// logInput adds lines of one kind to a queue. Each Write has one line.
type logInput struct {
	q    *logQueue
	kind lineKind
}

// Write implements io.Writer. It never fails.
func (in logInput) Write(line []byte) (int, error) {
	q := in.q
	if done, patience := q.add(in.kind, line); patience > 0 {
		began := time.Now()
		awaitFor(done, patience)
		q.mu.Lock()
		q.waited += time.Since(began)
		q.mu.Unlock()
	}
	return len(line), nil
}

// add returns the line's channel "done", and how long the caller may wait for it.
func (q *logQueue) add(kind lineKind, line []byte) (done chan struct{}, patience time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.added++
	done = make(chan struct{})
	q.lines[kind], q.bytes = append(q.lines[kind], queuedLine{q.added, bytes.Clone(line), done}), q.bytes+len(line)
	if q.exceeds(logQueueLines, logQueueBytes) {
		q.shrink(logQueueLines*3/4, logQueueBytes*3/4)
	}
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.drain()
	}
	if now := time.Now(); now.Sub(q.periodBegan) >= logWaitPeriod {
		q.periodBegan, q.waited = now, 0
	}
	return done, logWaitMax - q.waited
}

// exceeds is false for a single line of any length.
func (q *logQueue) exceeds(linesMax, bytesMax int) bool {
	n := len(q.lines[printedLine]) + len(q.lines[ownLine])
	return n > linesMax || n > 1 && q.bytes > bytesMax
}

func (q *logQueue) shrink(linesMax, bytesMax int) {
	for kind := range q.lines {
		for len(q.lines[kind]) > 0 && q.exceeds(linesMax, bytesMax) {
			line := q.pop(lineKind(kind))
			q.countDrop(line)
			close(line.done)
		}
	}
}

func (q *logQueue) pop(kind lineKind) queuedLine {
	line := q.lines[kind][0]
	q.lines[kind][0] = queuedLine{}
	q.lines[kind], q.bytes = q.lines[kind][1:], q.bytes-len(line.text)
	return line
}

func (q *logQueue) popOldest() (line queuedLine, ok bool) {
	switch printed, own := q.lines[printedLine], q.lines[ownLine]; {
	case len(printed) > 0 && (len(own) == 0 || printed[0].number < own[0].number):
		return q.pop(printedLine), true
	case len(own) > 0:
		return q.pop(ownLine), true
	}
	return queuedLine{}, false
}

func (q *logQueue) countDrop(line queuedLine) {
	now := time.Now()
	q.recentDrops, q.droppedAt = q.recentDropsAt(now)+1, now
	q.lastDropped = max(q.lastDropped, line.number)
	q.dropped++
}

// drain writes lines until the queue is empty. A line whose write fails is dropped.
func (q *logQueue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for reached := uint64(0); reached < q.added; {
		line, ok := q.popOldest()
		if !ok { // the newest lines were dropped
			reached = q.added
			q.coverUpTo(reached)
			continue
		}
		reached = line.number
		if q.coverUpTo(line.number-1) && q.unlocked(func() error { _, err := q.out.Write(line.text); return err }) {
			q.covered = line.number
		} else {
			q.countDrop(line)
		}
		close(line.done)
	}
	close(q.drained)
	q.drained = nil
}

// coverUpTo reports the gap that ends with the given line, if there is one. It returns false if that fails.
func (q *logQueue) coverUpTo(number uint64) bool {
	if gap := int(number - q.covered); gap > 0 {
		if !q.unlocked(func() error { return q.reportDrops(gap) }) {
			return false
		}
		q.covered, q.droppedAt = number, time.Now()
	}
	return true
}

// unlocked runs a write without the mutex, and reports whether it has succeeded.
func (q *logQueue) unlocked(write func() error) bool {
	q.mu.Unlock()
	defer q.mu.Lock()
	return write() == nil
}

// flush waits for the queued lines. If the reader is slow, it skips to the newest, which say why the node stops.
func (q *logQueue) flush() {
	q.mu.Lock()
	drained := q.drained
	q.mu.Unlock()
	if drained == nil || awaitFor(drained, logFlush) {
		return
	}
	q.mu.Lock()
	q.shrink(logLastLines, logLastBytes)
	q.mu.Unlock()
	awaitFor(drained, logLastFlush)
}

func awaitFor(done <-chan struct{}, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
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
	if isBehind := q.drained != nil && q.covered < q.lastDropped; !isBehind && now.Sub(q.droppedAt) >= logDropsReported {
		return 0
	}
	return q.recentDrops
}
