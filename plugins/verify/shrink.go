package verify

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// shrink searches for a short list of commands on which a check fails, and returns the
// short list with the error. If the error names the command at which two results differed,
// shrink first tries the list without the commands after that one. Then it tries the end of
// the list, in growing lengths. Finally, it removes parts without which the check still
// fails.
//
// A fault that depends on chance may not show in every attempt. The list then stays
// longer than necessary.
func (v *verifier) shrink(ctx context.Context, c check, list [][]byte, err error) ([][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, v.o.Shrink)
	defer cancel()
	if d := new(fsmtest.Divergence); errors.As(err, &d) {
		if given, fails := v.fails(ctx, c, list[:min(d.Entry.Index, uint64(len(list)))]); fails != nil {
			list, err = list[:given], fails
		}
	}
	const growth = 4
	for size := 1; size < len(list) && ctx.Err() == nil; size *= growth {
		end := list[len(list)-size:]
		if given, fails := v.fails(ctx, c, end); fails != nil {
			list, err = end[:given], fails
			break
		}
	}
	list = script.Reduce(ctx, list, func(shorter [][]byte) [][]byte {
		given, fails := v.fails(ctx, c, shorter)
		if fails == nil {
			return nil
		}
		err = fails
		return shorter[:given]
	})
	return list, err
}

// The method "fails" runs a check on a shorter list. If the check fails because of the
// commands, the method returns the error, and how many of the commands the machine had
// received by then.
func (v *verifier) fails(ctx context.Context, c check, list [][]byte) (given int, failure error) {
	if len(list) == 0 {
		return 0, nil
	}
	_, err := c.run(ctx, v, list)
	// After the time limit, an error says nothing about the commands.
	if err == nil || ctx.Err() != nil || errors.Is(err, fsmtest.ErrNotApplicable) {
		return 0, nil
	}
	if given = givenBy(err, list); given == 0 {
		return 0, nil
	}
	return given, err
}
