package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/node/health"
)

// The checks of a disk that a group fills.
const (
	DiskIsSpared  = "a follower stops at the reserve of its disk"
	DiskComesBack = "a replica comes back when the state fits its disk"
	DiskIsFreed   = "a moved replica leaves a disk that is short"

	logAside   = "a log stands aside"
	logBack    = "a log comes back by a snapshot"
	diskIsFree = "a move gives a disk its room back"
)

const (
	// Ballast is the group that fills the disk. The ledger is not told of it, so that no client uses it:
	// their commands would cause a snapshot of its large state every moment.
	Ballast = "ballast"
	// ballastRoom is what that group may take before its node is short, and ballastValue the size of its values.
	ballastRoom, ballastValue = 20 << 20, 256 << 10
	// wayBackRoom is enough for the files that a log needs in order to go on.
	wayBackRoom = 3 << 20
	// relieving is how long a node may take to get its room back. The leader's pauses grow while the state does not
	// fit, and a move may copy that state at 1 MiB a second.
	relieving = time.Minute
)

// filling is one group that outgrows the disk of one of its nodes.
type filling struct {
	*Operator
	r     *rand.Rand
	cl    *client.Client
	group *pb.GroupStatusResponse
	small *world.Computer
}

// outgrowDisk lets a group outgrow one disk, and then follows the manual: it moves the replica if it can, or deletes the
// data. Among other faults, the step "full disk" makes logs stand aside too, but nothing can be expected there.
func (o *Operator) outgrowDisk(ctx context.Context, r *rand.Rand) {
	g := plan.OneOf(r, o.w.Plan.Setup.Groups...)
	if g.Name, g.Replicas = Ballast, 3; len(o.nodes()) < 3 || g.Engine != "raft" && g.Engine != "vsr" { // other engines need not ask before they grow
		return
	}
	f := &filling{Operator: o, r: r, cl: o.client(r)}
	defer f.cl.Close()
	defer func() {
		_ = o.finish(ctx, r, destroy(Ballast))
	}()
	if f.attempt(ctx, o.create(g)) != nil || !world.Sleep(ctx, settling) {
		return
	}
	if f.group, _ = status(ctx, f.cl, Ballast); len(voters(f.group)) != 3 || len(problems(f.group)) > 0 {
		return
	}
	f.small = o.w.Computer(plan.OneOf(r, voters(f.group)...).GetName())
	free := f.small.Disk.Used()/3 + ballastRoom // a quarter of a small disk is its reserve
	o.w.Say("fault", "the disk of %s has only %d free bytes", f.small.Name, free)
	f.small.WasShort.Store(true)
	defer f.small.Disk.Fill(free)()
	deletes := f.fill(ctx, free+free/8)
	if r.IntN(2) == 0 {
		o.w.Say("fault", "%s loses its power", f.small.Name)
		f.small.PowerCut()
	}
	if !world.Sleep(ctx, 2*noticing) || !f.standsAside() {
		return
	}
	if others := o.outside(f.group); len(others) > 0 {
		f.moveAway(ctx, plan.OneOf(r, others...))
	} else {
		f.shrink(ctx, deletes)
	}
}

func (f *filling) attempt(ctx context.Context, c command) error {
	ctx, cancel := context.WithTimeout(ctx, relieving)
	defer cancel()
	return f.run(ctx, f.r, c)
}

// fill writes so many bytes that cannot be compressed, and returns the command that deletes them.
func (f *filling) fill(ctx context.Context, bytes int64) []byte {
	var deletes kv.Txn
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, ballastValue)
	for i := int64(0); i < bytes/ballastValue && world.Sleep(ctx, 100*time.Millisecond); i++ {
		_, _ = random.Read(value)
		deletes.Then = append(deletes.Then, kv.Delete(fmt.Sprint(i)))
		if err := proposeOnce(f.cl, Ballast, kv.Put(fmt.Sprint(i), value, 0)); err != nil {
			f.w.Say("operator", "a write to %s fails: %v", Ballast, err)
		}
	}
	return deletes.Command()
}

// standsAside reports whether the replica on the small disk does. It may have fallen behind its leader's log instead.
func (f *filling) standsAside() bool {
	s, _ := f.small.Replica(Ballast)
	if s.Warning == health.WarningLogAside {
		f.w.Count(logAside)
		return true
	}
	if free, _ := f.small.Disk.Room(); health.IsFull(&s) {
		f.w.Fail(DiskIsSpared, "%s has %d free bytes left, and its replica of %s says: %s", f.small.Name, free, Ballast, s.Warning)
	}
	return false
}

func (f *filling) shrink(ctx context.Context, deletes []byte) {
	free, _ := f.small.Disk.Room()
	if proposeOnce(f.cl, Ballast, deletes) != nil || free < wayBackRoom { // its own snapshots may have taken the reserve
		return
	}
	f.w.Say("operator", "has deleted the data of %s", Ballast)
	f.await(ctx, DiskComesBack, logBack, func() bool {
		s, runs := f.small.Replica(Ballast)
		return runs && health.Executes(&s) && s.Warning == "" && s.Number > 0 && s.Usage.Size < ballastValue
	})
}

func (f *filling) moveAway(ctx context.Context, to *world.Computer) {
	if f.attempt(ctx, commandf(func(ctx context.Context, cl *client.Client) error {
		return cl.Group(Ballast).Replace(ctx, f.small.Name, to.Name, false)
	}, "group replace %s %s %s", Ballast, f.small.Name, to.Name)) != nil {
		return
	}
	f.await(ctx, DiskIsFreed, diskIsFree, func() bool {
		free, size := f.small.Disk.Room()
		return free >= health.DiskReserve(size, nil)
	})
}

// await counts that the small disk is relieved, or fails the check.
func (f *filling) await(ctx context.Context, check, counter string, relieved func() bool) {
	for began := time.Now(); !relieved(); {
		if !world.Sleep(ctx, time.Second) {
			return
		}
		if time.Since(began) > relieving {
			free, size := f.small.Disk.Room()
			f.w.Fail(check, "after %s, %s has %d of %d bytes free", relieving, f.small.Name, free, size)
			return
		}
	}
	f.w.Count(counter)
}
