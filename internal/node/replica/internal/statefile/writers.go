package statefile

import (
	"context"
	"io"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Within returns a writer that fails when its context ends, so that a long write stops.
func Within(ctx context.Context, w io.Writer) io.Writer { return ctxWriter{ctx, w} }

type ctxWriter struct {
	ctx context.Context
	w   io.Writer
}

func (c ctxWriter) Write(b []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.w.Write(b)
}

// progressWriter reports how much was written, and fails when its context ends.
type progressWriter struct {
	ctx      context.Context
	w        io.Writer
	written  int64
	progress func(int64)
}

func (p *progressWriter) Write(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := p.w.Write(b)
	p.written += int64(n)
	if p.progress != nil {
		p.progress(p.written)
	}
	return n, err
}

// Paced returns a writer that writes at most perSec bytes a second (0: no limit), in small pieces.
// Compressing and storing a state would otherwise take processor and disk from the
// group's commands.
func Paced(ctx context.Context, w io.Writer, perSec int64) io.Writer {
	return &pacedWriter{ctx: ctx, w: w, perSec: perSec, start: time.Now()}
}

type pacedWriter struct {
	ctx     context.Context
	w       io.Writer
	perSec  int64
	isIdle  func() bool // may be nil
	written int64
	start   time.Time
}

// pacedPieceMax is the largest piece that pacedWriter writes at once.
const pacedPieceMax = 256 << 10

func (p *pacedWriter) Write(b []byte) (written int, err error) {
	for len(b) > 0 && err == nil {
		var n int
		n, err = p.w.Write(b[:min(len(b), pacedPieceMax)])
		written += n
		p.written += int64(n)
		b = b[n:]
		if err == nil {
			err = p.wait()
		}
	}
	return written, err
}

func (p *pacedWriter) wait() error {
	if p.perSec <= 0 {
		return nil
	}
	if p.isIdle != nil && p.isIdle() {
		p.written, p.start = 0, time.Now()
		return nil
	}
	due := time.Duration(float64(p.written) / float64(p.perSec) * float64(time.Second))
	if left := due - time.Since(p.start); left > time.Millisecond && !notify.Sleep(p.ctx, left) {
		return p.ctx.Err()
	}
	return nil
}
