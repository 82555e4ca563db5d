package compare

import (
	"context"
	"errors"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// The faults of a network that half works. Their descriptions quote these values.
const (
	packetBytesMax     = 1400    // of lose-long-packets
	narrowRate         = 125_000 // bytes a second
	promptWithin       = 250 * time.Millisecond
	flaps              = 3 // probation begins at the second outage, so the third shows whether it helps
	flapAway, flapBack = 4 * time.Second, 6 * time.Second
	// summedPauseMin is the shortest pause that is added up. The hiccups of a busy computer would outweigh the fault.
	summedPauseMin = 500 * time.Millisecond
	// A load of short commands makes few long packets, and fits through a narrow link. So those faults have a load of their own.
	longBytes, longRate = 4 << 10, 200
)

func (v *targets) forgetConnections(context.Context) (undoFunc, error) {
	v.onFault()
	return func(context.Context) error { return v.nodes.ForgetConnections(false) }, v.nodes.ForgetConnections(true)
}

func (v *targets) loseLongPackets(context.Context) (undoFunc, error) {
	v.onFault()
	return func(context.Context) error { return v.nodes.LimitPackets(nil, 0) }, v.nodes.LimitPackets(v.leader, packetBytesMax)
}

func (v *targets) narrowLeader(context.Context) (undoFunc, error) {
	v.onFault()
	return func(context.Context) error { return v.nodes.NarrowLinks(nil, 0) }, v.nodes.NarrowLinks(v.leader, narrowRate)
}

func (v *targets) flapLeader(ctx context.Context) (undoFunc, error) {
	place := func(ctx context.Context, node string) error {
		_, err := v.follower.RPC().PlaceLeader(ctx, &pb.PlaceLeaderRequest{Group: groupName, Node: node})
		return err
	}
	if err := place(ctx, v.leader.Name); err != nil {
		return nil, err
	}
	v.onFault()
	err := flap(ctx, func() error { return v.nodes.Cut(v.leader) }, func() error { return v.nodes.Heal(v.leader) })
	return func(ctx context.Context) error { return place(ctx, "") }, err
}

// flap takes a node away and brings it back, several times. It leaves it back, also if ctx ends.
func flap(ctx context.Context, cut, heal func() error) error {
	for i := 0; i < flaps && ctx.Err() == nil; i++ {
		err := cut()
		notify.Sleep(ctx, flapAway)
		if err := errors.Join(err, heal()); err != nil {
			return err
		}
		notify.Sleep(ctx, flapBack)
	}
	return nil
}
