package client

import (
	"errors"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

func TestHowLongAShortageIsWaitedFor(t *testing.T) {
	cl := &Client{ctx: t.Context(), cfg: Config{PauseMin: time.Millisecond, PauseMax: time.Millisecond}}
	short := &Error{Code: pb.CodeNoRoom, Happened: No}
	for name, c := range map[string]struct {
		try     try
		givesUp bool
	}{
		"a command":             {try{g: &Group{}, session: &Session{}}, true},
		"in an ordered session": {try{g: &Group{}, session: &Session{ordered: true}}, false},
		"after a lost answer":   {try{g: &Group{}, session: &Session{}, maybe: true}, false},
	} {
		if e := c.try.afterFailure(t.Context(), cl, nil, short); e != nil {
			t.Errorf("%s, at first: %v", name, e)
		}
		c.try.briefUntil = c.try.briefUntil.Add(-brieflyFor)
		if e := c.try.afterFailure(t.Context(), cl, nil, short); (e != nil) != c.givesUp || e != nil && !errors.Is(e, ErrNoRoom) {
			t.Errorf("%s, later: %v", name, e)
		}
	}
	if e := (&try{maybe: true}).afterFailure(t.Context(), cl, nil, short); e == nil {
		t.Error("an administrative call is repeated")
	}
}
