package planted

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// Leaks returns the faults that make a node hold too much. Plant them before the start.
func Leaks() []world.Kind {
	goroutine := func(*world.Process, int) { go func() { <-make(chan struct{}) }() }
	socket := func(p *world.Process, _ int) { _, _ = p.Net().Listen(p.Computer.Host) }
	file := func(p *world.Process, _ int) { _, _ = p.FS().OpenFile(world.DataDir+"/node.json", os.O_RDONLY) }
	return []world.Kind{
		leak("many goroutines", 500, goroutine), leak("one goroutine", 1, goroutine),
		leak("many sockets", 100, socket), leak("one socket", 1, socket),
		leak("many open files", 200, file), leak("one open file", 1, file),
		leak("unread bytes", 1, func(p *world.Process, _ int) {
			l, _ := p.Net().Listen(p.Computer.Host)
			c, _ := p.Net().Dial(context.Background(), l.Addr().String())
			_, _ = c.Write(make([]byte, 32<<10))
		}),
		leak("temporary file", 1, litter("%d.tmp")), leak("old snapshots", 20, litter("snap/%d.snap")), leak("old segments", 300, litter("old/%d.seg")),
		leak("directory of no group", 1, func(p *world.Process, _ int) {
			_ = p.FS().MkdirAll(fmt.Sprintf("%s/groups/%s", world.DataDir, engine.UUID{1}))
		}),
		{Kind: plan.Kind{Name: "engine that does not close"}, Do: neverClose},
	}
}

// leak calls a function so many times when a node makes a machine, on the node's own goroutine.
func leak(name string, times int, one func(p *world.Process, i int)) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		machines := w.Machines
		w.Machines = func(p *world.Process, group, machine string) (fsm.Factory, error) {
			factory, err := machines(p, group, machine)
			return func(ctx context.Context) (fsm.Machine, error) {
				for i := range times {
					one(p, i)
				}
				return factory(ctx)
			}, err
		}
	}}
}

// litter puts a file into the directory of each group.
func litter(format string) func(*world.Process, int) {
	return func(p *world.Process, i int) {
		groups, _ := p.FS().List(world.DataDir + "/groups")
		for _, g := range groups {
			name := fmt.Sprintf("%s/groups/%s/"+format, world.DataDir, g.Name(), i)
			_ = p.FS().MkdirAll(path.Dir(name))
			p.Computer.Disk.FS().Put(name, []byte{1})
		}
	}
}

type unclosable struct{ engine.Engine }

func (u unclosable) Close(ctx context.Context) error {
	<-ctx.Done()
	return u.Engine.Close(ctx)
}

func neverClose(_ context.Context, w *world.World, _ *rand.Rand) {
	d := w.Drivers["vsr"]
	open := d.New
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		e, err := open(ctx, c)
		return unclosable{e}, err
	}
	w.Drivers["vsr"] = d
}

// WastedLink waits for a slow link to a node, and then keeps it busy with bytes that are of no use.
func WastedLink() world.Kind {
	return world.Kind{Kind: plan.Kind{Name: "wasted link"}, Do: func(ctx context.Context, w *world.World, _ *rand.Rand) {
		for world.Sleep(ctx, 10*time.Millisecond) {
			for i, c := range w.Computers {
				if w.Net.Carried(c.Host) > 0 {
					w.Net.Inject(memnet.Fault{From: []string{c.Host}, Cut: true, Port: world.PeerPort})
					flood(ctx, w, w.Computers[(i+1)%len(w.Computers)].Host, c.Host)
					return
				}
			}
		}
	}}
}

func flood(ctx context.Context, w *world.World, from, to string) {
	l, _ := w.Net.Listen(to)
	out, _ := w.Net.Dialer(from)(ctx, l.Addr().String())
	in, _ := l.Accept()
	go func() { _, _ = io.Copy(io.Discard, in) }()
	for err := error(nil); err == nil; {
		_, err = out.Write(make([]byte, 16<<10))
	}
}
