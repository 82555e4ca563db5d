package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A part is an object of a plan.
type part struct {
	replica.Part
	key  string
	size int64
}

func (l Line) statePart(s state) part {
	return part{replica.Part{After: s.Position, End: s.LogPoint}, l.key(statesDir + s.name()), s.size}
}

func (l Line) piecePart(p piece) part {
	return part{replica.Part{After: p.after, End: p.LogPoint, Decides: p.decides}, l.key(logDir + p.name()), p.size}
}

// Export writes the plan's objects as one export. If one is missing or damaged, the error is an *Unreachable. If it
// cannot be read for another reason, the error is an *Unread.
func (p *Plan) Export(ctx context.Context, w io.Writer) error {
	parts := []part{p.statePart(p.state)}
	for _, next := range slices.Concat(p.pieces, p.ahead) {
		parts = append(parts, p.piecePart(next))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &watchedWriter{w: w}
	j := replica.NewJoiner(out, p.GroupIdentity, p.End, parts[len(parts)-1].End.Position)
	defer j.Close()
	var coming []opener
	p.Executed = nil
	for i := range parts {
		for len(coming) < min(requestsAtOnce, len(parts)-i) {
			coming = append(coming, p.prefetch(ctx, parts[i+len(coming)]))
		}
		err := add(j, parts[i], coming[0])
		if coming = coming[1:]; out.err != nil || ctx.Err() != nil {
			return cmp.Or(out.err, ctx.Err())
		} else if _, mayPass := errors.AsType[*Unread](err); mayPass {
			return err
		} else if err != nil {
			return p.unreachable(parts, i, err)
		}
		e := j.Executed()
		if e != nil && !slices.ContainsFunc(p.Executed, func(had replica.Executed) bool { return had.MachineBuild == e.MachineBuild }) {
			p.Executed = append(p.Executed, *e)
		}
	}
	return j.End()
}

// unreachable is the error if the i-th part is lost.
func (p *Plan) unreachable(parts []part, i int, err error) error {
	if i == 0 {
		return &Unreachable{Why: fmt.Errorf("%w. Without that state, a restore would begin at the one before it", err)}
	}
	reach := min(i-1, len(p.pieces))
	for i > len(p.pieces) && reach > 0 && parts[reach].End.Position >= parts[i].Decides {
		reach--
	}
	return &Unreachable{Reach: &parts[reach].End, Why: err}
}

type watchedWriter struct {
	w   io.Writer
	err error
}

func (w *watchedWriter) Write(b []byte) (n int, err error) {
	n, err = w.w.Write(b)
	w.err = cmp.Or(w.err, err)
	return n, err
}

type opener func() (io.ReadCloser, error)

// prefetchBytesMax is the size up to which the time of a request matters more than the memory.
const prefetchBytesMax = 1 << 20

// prefetch begins to read a small object. Only its result opens a large one.
func (a Archive) prefetch(ctx context.Context, p part) opener {
	open := func() (io.ReadCloser, error) { return a.Store.Open(ctx, p.key) }
	if p.size > prefetchBytesMax {
		return open
	}
	var content []byte
	failure := make(chan error, 1)
	go func() {
		r, err := open()
		if err == nil {
			content, err = io.ReadAll(io.LimitReader(r, prefetchBytesMax+1))
			_ = r.Close() // it was only read
		}
		failure <- err
	}()
	return func() (io.ReadCloser, error) {
		err := <-failure
		return io.NopCloser(bytes.NewReader(content)), err
	}
}

// An Unread is the error for an object that is not known to be lost. So it names no earlier point: whoever restored
// that would give up commands that the store has.
type Unread struct {
	Key string
	Why error
}

func (e *Unread) Unwrap() error { return e.Why }

func (e *Unread) Error() string {
	switch {
	case errors.Is(e.Why, ErrLocked):
		return fmt.Sprintf("%s: %v", e.Key, e.Why)
	case errors.Is(e.Why, ErrCold):
		return fmt.Sprintf("%s is in cold storage: let the store bring the group's folder back, and run the command again", e.Key)
	}
	return fmt.Sprintf("%s cannot be read now: %v. Nothing is known to be lost: run the command again when the store answers", e.Key, e.Why)
}

// read passes an object to a function that fails only if it finds the wrong bytes, or none. The store's own error
// comes first, because to a decoder a lost connection looks like damage.
func read(key string, open opener, decode func(*watchedReader) error) error {
	r, failure := open()
	if failure == nil {
		defer r.Close()
		watched := &watchedReader{r: r}
		err := decode(watched)
		if err == nil {
			return nil
		}
		if errors.Is(err, replica.ErrOtherPast) {
			return fmt.Errorf("%s does not fit: %w", key, err)
		}
		if _, damaged := errors.AsType[*replica.DamagedError](err); !damaged && watched.err == nil {
			return fmt.Errorf("%s is damaged, or of a later release: %w", key, err)
		}
		failure = cmp.Or(watched.err, ErrDamaged)
	}
	switch {
	case errors.Is(failure, fs.ErrNotExist):
		return fmt.Errorf("%s is missing", key)
	case errors.Is(failure, ErrDamaged):
		return fmt.Errorf("%s is damaged", key)
	}
	return &Unread{key, failure}
}

type watchedReader struct {
	r   io.Reader
	err error
}

func (w *watchedReader) Read(b []byte) (n int, err error) {
	if n, err = w.r.Read(b); err != io.EOF {
		w.err = cmp.Or(w.err, err)
	}
	return n, err
}

func add(j *replica.Joiner, p part, open opener) error {
	return read(p.key, open, func(r *watchedReader) error { return j.Add(p.Part, r) })
}

// EachProgram passes the deployed programs that the plan may need to a function. Nothing has checked their keys.
func (p *Plan) EachProgram(ctx context.Context, use func(programs.Bundle) error) error {
	all, err := p.programs(ctx)
	seen, last := map[programID]bool{}, p.End.Position
	if len(p.ahead) > 0 {
		last = p.ahead[len(p.ahead)-1].Position
	}
	for i := 0; err == nil && i < len(all); i++ {
		if g := all[i]; !seen[g.id] && (g.id == p.state.program || p.state.Position < g.at && g.at <= last) {
			seen[g.id], err = true, p.withProgram(ctx, g, use)
		}
	}
	return err
}

// WithProgram passes the program of a deployed machine to a function.
func (l Line) WithProgram(ctx context.Context, machine string, use func(programs.Bundle) error) error {
	all, err := l.programs(ctx)
	if i := slices.IndexFunc(all, func(p program) bool { return p.id == programOf(machine) }); i >= 0 && service.IsDeployed(machine) {
		return l.withProgram(ctx, all[i], use)
	}
	return cmp.Or(err, fmt.Errorf("the continuous backup of group %s lacks the program %s", l.Name, machine))
}

func (l Line) withProgram(ctx context.Context, p program, use func(programs.Bundle) error) error {
	key := l.key(programsDir + p.name())
	var refusal error
	err := read(key, func() (io.ReadCloser, error) { return l.Store.Open(ctx, key) }, func(r *watchedReader) error {
		b, err := programs.Read(r)
		if err != nil || programOf(b.Machine()) != p.id {
			return cmp.Or(err, errors.New("it is another program"))
		}
		refusal = use(b)
		return r.err
	})
	return cmp.Or(err, refusal)
}
