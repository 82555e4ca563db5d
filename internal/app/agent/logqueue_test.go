package agent

import (
	"fmt"
	"io"
	"log"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
)

// pipe is a log's output. Its reader takes "delay" for each line, and hangs between hang and resume.
type pipe struct {
	delay time.Duration

	mu      sync.Mutex
	text    strings.Builder
	resumed chan struct{}
	closed  bool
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
	if p.closed {
		return 0, io.ErrClosedPipe
	}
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
	return &logQueue{out: p, reportDrops: func(n int) error {
		_, err := fmt.Fprintf(p, "%d dropped\n", n)
		return err
	}}
}

func (q *logQueue) say(kind lineKind, line string) { fmt.Fprintln(logInput{q, kind}, line) }

func TestLineIsWrittenBeforeItsCallerGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{delay: time.Millisecond}
		queueTo(p).say(ownLine, "last words")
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
			q.say(ownLine, "line")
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

func TestFullQueueDropsAndCountsTheOldestLines(t *testing.T) {
	for lineBytes, fit := range map[int]int{2: logQueueLines, 1 << 20: 4} {
		synctest.Test(t, func(t *testing.T) {
			p, line := &pipe{}, strings.Repeat("x", lineBytes-1)
			q, resume := queueTo(p), p.hang()
			q.say(ownLine, "first")
			for range fit + 1 {
				q.say(ownLine, line)
			}
			q.say(ownLine, "last")
			kept := fit * 3 / 4
			dropped := fit + 1 - kept
			time.Sleep(time.Hour)
			if q.droppedLately() != dropped {
				t.Errorf("%d lines are reported while the reader hangs", q.droppedLately())
			}
			resume()
			q.flush()
			if got := p.String(); got != fmt.Sprintf("first\n%d dropped\n%slast\n", dropped, strings.Repeat(line+"\n", kept)) {
				t.Errorf("the log has %d bytes, and begins with %.30q", len(got), got)
			}
			if q.droppedLately() != dropped {
				t.Error("the drops are forgotten at once")
			}
			time.Sleep(logDropsReported)
			if q.droppedLately() != 0 || q.droppedTotal() != float64(dropped) {
				t.Errorf("in the end, %d lately and %v in total", q.droppedLately(), q.droppedTotal())
			}
		})
	}
}

func TestGapAtTheEndIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{}
		q, resume := queueTo(p), p.hang()
		q.say(ownLine, "first")
		q.say(printedLine, "second")
		q.say(ownLine, "third")
		q.say(printedLine, strings.Repeat("x", logQueueBytes))
		resume()
		q.flush()
		if got := p.String(); got != "first\n1 dropped\nthird\n1 dropped\n" {
			t.Errorf("the log has %.100q", got)
		}
	})
}

func TestLastWordsReachASlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a := &pipe{delay: 10 * time.Millisecond}, &Agent{c: &config.Config{}}
		a.openLog(p, false)
		plugin := a.log.With("plugin", "p")
		for range 1000 {
			a.log.Info("busy")
		}
		plugin.Error("crash report", "stream", "stderr")
		a.log.Info("stopping gracefully")
		for range logQueueLines {
			plugin.Info("talk", "stream", "stdout")
		}
		a.log.Info("stopped")
		a.queue.flush()
		for _, want := range []string{"crash report", "stopping gracefully", "were dropped here", "msg=stopped"} {
			if !strings.Contains(p.String(), want) {
				t.Errorf("the log lacks %q", want)
			}
		}
	})
}

func TestFailedWritesCountAsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{closed: true}
		q := queueTo(p)
		q.say(ownLine, "one")
		q.say(ownLine, "two")
		if q.droppedLately() != 2 {
			t.Errorf("%d lines are reported", q.droppedLately())
		}
		p.closed = false
		q.say(ownLine, "three")
		if p.String() != "2 dropped\nthree\n" {
			t.Errorf("the next reader gets %q", p)
		}
	})
}

func TestStandardLoggerDoesNotWaitForTheReader(t *testing.T) {
	defer log.SetOutput(log.Writer())
	synctest.Test(t, func(t *testing.T) { // a deadlock fails the test
		p, a := &pipe{}, &Agent{c: &config.Config{}}
		log.SetOutput(p)
		a.openLog(p, false)
		resume := p.hang()
		log.Print("from a library")
		resume()
		a.queue.flush()
		if !strings.Contains(p.String(), "from a library") {
			t.Errorf("the log has %q", p)
		}
	})
}
