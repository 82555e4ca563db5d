package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

func TestHowLongAShortageIsWaitedFor(t *testing.T) {
	for name, c := range map[string]struct {
		try      try
		deadline bool
		happened Happened
	}{
		"a command":             {try{session: &Session{}}, false, No},
		"in an ordered session": {try{session: &Session{ordered: true}}, true, No},
		"after a lost answer":   {try{session: &Session{}, maybe: true}, true, Maybe},
	} {
		synctest.Test(t, func(t *testing.T) {
			cl := &Client{ctx: t.Context(), cfg: Config{PauseMin: time.Millisecond, PauseMax: time.Second}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var e *Error
			for e == nil {
				e = c.try.afterFailure(ctx, cl, nil, &Error{Code: pb.CodeNoRoom, Happened: No, Message: "short"})
			}
			if !errors.Is(e, ErrNoRoom) || c.try.tries < 2 || (ctx.Err() != nil) != c.deadline || e.Happened != c.happened {
				t.Errorf("%s: after %d tries: %+v", name, c.try.tries, e)
			}
		})
	}
}
