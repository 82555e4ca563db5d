package typed_test

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/machine/script"
)

func machineOf[S any](handlers ...typed.Handler[S]) fsm.Machine {
	return typed.New(typed.Config[S]{Name: "m"}, handlers...)
}

type (
	secret    struct{ key string }
	writeOnly struct{}
	readOnly  int
	byPointer int
	named     struct{ Name string }
	stamped   struct {
		time.Time
		By string
	}
	shadowing struct {
		named
		Name string
	}
	ignoring struct {
		Cache int `json:"-"`
	}
	omitting struct {
		Tags map[string]int `json:"tags,omitempty"`
	}
)

func (writeOnly) MarshalText() ([]byte, error)  { return nil, nil }
func (*readOnly) UnmarshalText([]byte) error    { return nil }
func (*byPointer) MarshalText() ([]byte, error) { return nil, nil }
func (*byPointer) UnmarshalText([]byte) error   { return nil }

func TestMistakesAreRefusedAtTheStart(t *testing.T) {
	buy, expire := typed.OnCommand(Buy, (*Seats).buy), typed.OnTimer((*counter).expire)
	reveal := func(_ *Seats, _ *typed.Context, s secret) (string, error) { return s.key, nil }
	for want, m := range map[string]fsm.Machine{
		"secret.key would not survive a snapshot: it is unexported": machineOf[secret](),

		"state.A[][].key would not":        machineOf[struct{ A map[string][]*secret }](),
		"state.T[].key would not":          machineOf[struct{ T fsm.Timers[secret] }](),
		"behind an interface":              machineOf[struct{ A [1]any }](),
		"JSON has no func":                 machineOf[struct{ A func() }](),
		"no keys of type typed_test.named": machineOf[struct{ A map[named]int }](),
		"the methods of *big.Int":          machineOf[struct{ A map[int]big.Int }](),
		"RawMessage is reformatted":        machineOf[struct{ A map[string]json.RawMessage }](),
		"an empty json.Number":             machineOf[struct{ A json.Number }](),
		"state.A.IP would not":             machineOf[struct{ A net.IPNet }](),
		"another precision":                machineOf[struct{ A *big.Float }](),
		"keys of type time.Time":           machineOf[struct{ A map[time.Time]int }](),
		"neither UnmarshalJSON":            machineOf[struct{ A writeOnly }](),
		"but no MarshalText":               machineOf[struct{ A []readOnly }](),
		"type typed_test.byPointer;":       machineOf[struct{ A map[byPointer]int }](),
		"its embedded Time":                machineOf[struct{ A stamped }](),
		"its embedded Calls":               machineOf[struct{ fsm.Calls }](),
		"an embedded pointer":              machineOf[struct{ *named }](),
		`the JSON name "Name" too`:         machineOf[shadowing](),
		"ignoring.Cache would not":         machineOf[ignoring](),
		"use omitzero":                     machineOf[omitting](),
		"must be a struct":                 machineOf[*Seats](),
		"add typed.OnTimer":                machineOf[counter](),
		"state.B would never fire":         machineOf[struct{ A, B fsm.Timers[int] }](),
		"state.A[] would never fire":       machineOf[struct{ A []fsm.Timers[int] }](),
		"add typed.OnNotice":               machineOf[struct{ A map[string]*fsm.Calls }](),
		"OnTimer is given twice":           machineOf(expire, expire),
		"field of type fsm.Timers[int]":    machineOf(typed.OnTimer(func(*counter, *typed.Context, fsm.Timer[int]) {})),
		"has two handlers":                 machineOf(buy, buy),
		"cannot be the name":               machineOf(typed.OnCommand(Buy+":", (*Seats).buy)),
		"export its fields":                machineOf(typed.OnQuery(typed.Query[secret, string]("reveal"), reveal)),
		"needs a Name":                     typed.New(typed.Config[Seats]{}),
	} {
		if _, err := m.Open(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("expected %q, got %v", want, err)
		}
	}
}

type link struct{ Next *link }

// varied has only types that survive.
type varied struct {
	named
	ByAddr       map[netip.Addr]*Order
	Last         *Order
	List, Recent []Order
	Sets         [2]map[int]struct{}
	Timers       fsm.Timers[*Order]
	Chain        *link
	Times        []time.Time
	Sum          big.Int
	Raw          []byte
	Rate         float64
}

func TestValuesThatWouldNotSurviveAreFound(t *testing.T) {
	const change = typed.Command[int, int]("change")
	addr := netip.IPv6Loopback()
	for want, edit := range map[string]func(*varied){
		"<nil>":                               func(s *varied) { s.List, s.Recent = s.List[:1], s.List[1:] },
		"varied.ByAddr and varied.Last share": func(s *varied) { s.Last = s.ByAddr[addr] },
		"varied.Last and varied.Timers share": func(s *varied) { s.Timers.Set("a", math.MaxInt64, s.Last) },
		"varied.List and varied.Last share":   func(s *varied) { s.Last = &s.List[1] },
		"varied.List and varied.Recent share": func(s *varied) { s.Recent = s.List[1:] },
		"two values in varied.Sets share":     func(s *varied) { s.Sets[1] = s.Sets[0] },
		"varied.Chain and link.Next share":    func(s *varied) { s.Chain.Next = s.Chain },
		"varied.Times has a time in the zone": func(s *varied) { s.Times[0] = s.Times[0].In(time.FixedZone("CET", 3600)) },
		"varied.Rate is +Inf":                 func(s *varied) { s.Rate = math.Inf(1) },
	} {
		handle := func(s *varied, _ *typed.Context, _ int) (int, error) {
			s.ByAddr[addr], s.Last, s.List, s.Chain = new(Order), new(Order), make([]Order, 2), new(link)
			s.Sets[0], s.Times = map[int]struct{}{}, []time.Time{time.Unix(0, 0), time.Unix(1, 0)} // these share their zone
			s.Times = append(s.Times, time.Time{}, time.Unix(0, 0).In(time.FixedZone("", 3600)))
			edit(s)
			return 0, nil
		}
		factory := fsmtest.InProcess(func() fsm.Machine {
			return machineOf(typed.OnCommand(change, handle), typed.OnTimer(func(*varied, *typed.Context, fsm.Timer[*Order]) {}))
		})
		checks := fsmtest.Checks()
		check := checks[slices.IndexFunc(checks, func(c fsmtest.Check) bool { return c.Name == "invariants" })]
		err := check.Run(t.Context(), factory, fsmtest.Options{Corpus: [][]byte{change.MustEncode(0)}, Commands: -1})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("expected %q, got %v", want, err)
		}
	}
}

func TestZoneInATimerIsFound(t *testing.T) {
	type alarms struct{ Timers fsm.Timers[time.Time] }
	m := typed.New(typed.Config[alarms]{Name: "m"}, typed.OnTimer(func(*alarms, *typed.Context, fsm.Timer[time.Time]) {}))
	opened, err := m.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	m.ViewState(func(s any) { s.(*alarms).Timers.Set("a", 1, time.Unix(0, 0).In(time.FixedZone("CET", 3600))) })
	if err := opened.Invariant(t.Context(), fsm.Step{}); !strings.Contains(fmt.Sprint(err), "alarms.Timers has a time in the zone CET") {
		t.Errorf("got %v", err)
	}
}

func TestRestoredStateRecognizesItsValues(t *testing.T) {
	type slot struct {
		Name string
		At   time.Time
	}
	type rooms struct {
		Booked []slot
		ByName map[string]slot
		Timers fsm.Timers[slot]
	}
	book := func(s *rooms, _ *typed.Context, b slot) ([]bool, error) {
		b.Name = b.Name[:4]
		timer, _ := s.Timers.Get(b.Name)
		known := []bool{slices.Contains(s.Booked, b), s.ByName[b.Name] == b, timer.Value == b}
		s.Booked, s.ByName[b.Name] = append(s.Booked, b), b
		s.Timers.Set(b.Name, math.MaxInt64, b)
		return known, nil
	}
	handlers := []typed.Handler[rooms]{
		typed.OnCommand(typed.Command[slot, []bool]("book"), book), typed.OnTimer(func(*rooms, *typed.Context, fsm.Timer[slot]) {}),
	}
	for _, sent := range [][2]string{{"Café", "Z"}, {"Cafe", "+00:00"}, {"Cafe", "+05:30"}, {"Café", "-00:00"}} {
		command := fmt.Sprintf(`{"book":{"Name":%q,"At":"2030-01-05T09:00:00%s"}}`, sent[0], sent[1])
		first, second := script.Player{Machine: machineOf(handlers...)}, script.Player{Machine: machineOf(handlers...)}
		if _, err := fsmtest.Start(t, first.Machine).Propose(command); err != nil {
			t.Fatal(err)
		}
		restored := fsmtest.Start(t, second.Machine)
		state, err := first.Save(t.Context(), 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		if err := second.Load(t.Context(), state); err != nil {
			t.Fatal(err)
		}
		if got, err := restored.Propose(command); got != "[true,true,true]" {
			t.Errorf("%s: %s, %v", command, got, err)
		}
	}
}
