package datadir

import (
	"reflect"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func groupInEra(number int, name string) *catalogue.Group {
	g := new(catalogue.Group)
	g.Engine, g.Era, g.ErasAt = name, service.Era{Number: number, ID: uint64(10 * number)}, uint64(10*number+2)
	return g
}

func TestRecordRemembersTheErasThatItLeaves(t *testing.T) {
	r := Record{Group: groupInEra(1, "one").GroupInfo, Started: true, Ran: []uint64{10}}
	first := r
	r.Adopt(groupInEra(2, "two"), 0)
	r.NoteRan(20)
	second := r
	r.Adopt(groupInEra(3, "three"), 0)
	anchored := r
	if r.rewind(); !reflect.DeepEqual(r, second) {
		t.Errorf("one era back: %+v, want %+v", r, second)
	}
	if r.rewind(); !reflect.DeepEqual(r.Group, first.Group) || !reflect.DeepEqual(r.Ran, first.Ran) || len(r.Earlier) > 0 {
		t.Errorf("two eras back: %+v, want %+v", r, first)
	}
	if anchored.ForgetEarlier(second.Group.Era); len(anchored.Earlier) != 1 || anchored.Earlier[0].Settings.Engine != "two" {
		t.Errorf("with a snapshot in era 2, it remembers %+v", anchored.Earlier)
	}
}

// A recovery commits the whole log, so the record must know the switch of any seal that is in it.
func TestRecordKeepsASwitchWhileItsLogMayHaveTheSeal(t *testing.T) {
	calledOff := groupInEra(1, "one")
	calledOff.Unsealed = 50
	for applied, keeps := range map[engine.Position]bool{0: true, 49: true, 50: false} {
		r := Record{Group: groupInEra(1, "one").GroupInfo, Started: true, Ran: []uint64{10, 20}}
		r.Group.Switch = &service.Switch{To: service.Era{Number: 2, ID: 20}}
		if r.Adopt(calledOff, applied); (r.Group.Switch != nil) != keeps {
			t.Errorf("at position %d, the record has the switch %+v", applied, r.Group.Switch)
		}
	}
}
