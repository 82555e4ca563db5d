package sharedlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// erasePollEvery is the pause between two looks at a log that is being emptied.
const erasePollEvery = 100 * time.Millisecond

// An erasure is one overwriting of the log's file. All calls of Erase that wait for it share it.
type erasure struct {
	done chan struct{}
	err  error // set before done is closed
}

// Erase returns nil once the log's file has none of the writes from before the call. It first lets checkpoints empty the
// log, and overwrites the file only when the head says durably that no frame is needed. Meanwhile the journals sync their
// own files. It may be repeated after any error.
func (l *Log) Erase(ctx context.Context) error {
	l.mu.Lock()
	l.erasers++
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.erasers--
	}()
	for {
		e, err := l.askForErasure()
		if e == nil {
			return err
		}
		var again <-chan time.Time
		if e.done == nil {
			again = time.After(erasePollEvery)
		}
		select {
		case <-e.done:
			return e.err
		case <-again:
		case <-l.quit:
			return errors.New("the shared log is closed")
		case <-ctx.Done():
			return fmt.Errorf("erase the shared log: %w", cmp.Or(l.Stats().Err, ctx.Err()))
		}
	}
}

// askForErasure returns nil if there is no file to overwrite, and the zero erasure while the log is not empty.
func (l *Log) askForErasure() (*erasure, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.session == 0 && l.inherited == nil:
		return nil, l.leftoverErr
	case !l.isCut():
		notify.Poke(l.checkpointWake)
		notify.Poke(l.checkpointNow)
		return &erasure{}, nil
	case l.erasure == nil:
		l.erasure = &erasure{done: make(chan struct{})}
		notify.Poke(l.frameWake)
	}
	return l.erasure, nil
}

// isCut reports whether the head file needs no frame, and none is on its way. l.mu is held.
func (l *Log) isCut() bool { return l.session != 0 && l.start == l.end && l.next.writes == 0 }

// eraseIfAsked is called by writeFrames, which owns the file.
func (l *Log) eraseIfAsked() {
	l.mu.Lock()
	e, used := l.erasure, min(l.end, l.size)
	l.mu.Unlock()
	if e == nil {
		return
	}
	if err := l.files.overwrite(used); err != nil {
		e.err = fmt.Errorf("overwrite the shared log: %w", err)
		l.fail(e.err)
	}
	l.mu.Lock()
	l.erasure = nil
	l.mu.Unlock()
	close(e.done)
}
