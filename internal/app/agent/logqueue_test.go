package agent

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// pipe is a log's output. Its reader takes "delay" for each line, and hangs between hang and resume.
type pipe struct {
	delay time.Duration

	mu      sync.Mutex
	text    strings.Builder
	resumed chan struct{}
}

func (p *pipe) Write(b []byte) (int, error) {
	p.mu.Lock()
	resumed := p.resumed
	p.mu.Unlock()
	if resumed != nil {
		<-resumed
	}
	time.Sleep(p.delay)
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

func (p *pipe) hang() (resume func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resumed = make(chan struct{})
	return sync.OnceFunc(func() { close(p.resumed) })
}

func (p *pipe) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.String()
}

func queueTo(p *pipe) *logQueue {
	return &logQueue{out: p, reportDrops: func(n int) { fmt.Fprintf(p, "%d dropped\n", n) }}
}

func TestLineIsWrittenBeforeItsCallerGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{delay: time.Millisecond}
		fmt.Fprintln(queueTo(p), "last words")
		if p.String() != "last words\n" {
			t.Errorf("the log has %q", p)
		}
	})
}

func TestSlowReaderHoldsNobodyUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{delay: 10 * time.Millisecond}
		q := queueTo(p)
		for range 100 {
			fmt.Fprintln(q, "line")
		}
		if n := strings.Count(p.String(), "\n"); n > 10 {
			t.Errorf("the caller has waited for %d lines", n)
		}
		q.flush()
		if n := strings.Count(p.String(), "\n"); n != 100 {
			t.Errorf("%d lines after the flush", n)
		}
	})
}

func TestFullQueueDropsAndCountsLines(t *testing.T) {
	for lineBytes, kept := range map[int]int{2: logQueueLines, 1 << 20: 4} {
		synctest.Test(t, func(t *testing.T) {
			p, line := &pipe{}, strings.Repeat("x", lineBytes-1)+"\n"
			q, resume := queueTo(p), p.hang()
			for range kept + 3 {
				fmt.Fprint(q, line)
			}
			q.flush() // it gives up
			time.Sleep(time.Hour)
			if q.droppedLately() != 3 {
				t.Errorf("%d lines are reported while the reader hangs", q.droppedLately())
			}
			resume()
			q.flush()
			fmt.Fprintln(q, "later")
			if got := p.String(); got != strings.Repeat(line, kept)+"3 dropped\nlater\n" {
				t.Errorf("the log has %d bytes, and ends with %q", len(got), got[len(got)-30:])
			}
			if q.droppedLately() != 3 {
				t.Error("the drops are forgotten at once")
			}
			time.Sleep(logDropsReported)
			if q.droppedLately() != 0 || q.droppedTotal() != 3 {
				t.Errorf("in the end, %d lately and %v in total", q.droppedLately(), q.droppedTotal())
			}
		})
	}
}

func TestDropsStayReportedIfAShortLineStillFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{}
		q, resume := queueTo(p), p.hang()
		defer resume()
		for _, line := range []string{"first", strings.Repeat("x", logQueueBytes), "short"} {
			fmt.Fprintln(q, line)
		}
		time.Sleep(2 * logDropsReported)
		if n := q.droppedLately(); n != 1 {
			t.Errorf("%d lines are reported while the reader hangs", n)
		}
	})
}
