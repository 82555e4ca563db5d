package typed_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/typed"
)

func ExampleCommand_MustEncode() {
	fmt.Printf("%s\n", Buy.MustEncode(Order{Seat: 12, Buyer: "ann"}))
	// Output: {"buy":{"seat":12,"buyer":"ann"}}
}

func ExampleRefusal_MatchesText() {
	fmt.Println(ErrSold.MatchesText("already sold: seat 12"), ErrSold.MatchesText("already soldered"))
	// Output: true false
}

// These texts are results, so they must stay the same in every release.
var wireCases = [][2]string{
	{`{"buy":{"seat":1,"buyer":"ann"}}`, `"seat 1 is yours"`},
	{`{"buy":{"seat":1}}`, "already sold: seat 1"},
	{" {\n\"b\\u0075y\" : {\"seat\": 2}\t}\r\n", `"seat 2 is yours"`},
	{`{"buy":{"seat":3,"byer":"ann"}}`, `invalid arguments for buy: unknown field "byer"`},
	{`{"buy":{"seat":"3","buyer":"ann"}}`, `invalid arguments for buy: the value of "seat" does not fit its type`},
	{`{"buy":3}`, "invalid arguments for buy: the value does not fit its type"},
	{`{"buy":{"seat":3},"buy":{"seat":4}}`, "invalid arguments for buy: expected one JSON value"},
	{`{"buy":{"seat":3}{"seat":4}}`, "invalid arguments for buy: expected one JSON value"},
	{`{"buy":}`, "invalid arguments for buy: expected one JSON value"},
	{`{"buy":{"seat":3}}`, `"seat 3 is yours"`},
	{`{"owner":1}`, "expected an object with one of the fields buy"},
	{`{":}`, "expected an object with one of the fields buy"},
	{``, "expected an object with one of the fields buy"},
}

func TestWireFormat(t *testing.T) {
	r := fsmtest.Start(t, NewSeats())
	for _, c := range wireCases {
		got, err := r.Propose(c[0])
		if err != nil {
			got = err.Error()
		}
		if got != c[1] {
			t.Errorf("%s gave %s, expected %s", c[0], got, c[1])
		}
	}
	if _, ok := typed.Command[*Order, int]("buy").Decode([]byte(`{"buy":null}`)); ok {
		t.Error("a handler would get a nil pointer")
	}
}

func TestMarshalersWithPointerReceiversAreUsed(t *testing.T) {
	type money struct{ Cents big.Int }
	const echo = typed.Command[money, money]("echo")
	r := fsmtest.Start(t, machineOf(typed.OnCommand(echo, func(_ *money, _ *typed.Context, m money) (money, error) { return m, nil })))
	if got, err := r.Propose(string(echo.MustEncode(money{*big.NewInt(12)}))); got != `{"Cents":12}` {
		t.Errorf("got %s, %v", got, err)
	}
}

// What Decode accepts, encoding/json must read in the same way.
func FuzzDecode(f *testing.F) {
	for _, c := range wireCases {
		f.Add([]byte(c[0]))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got, ok := Buy.Decode(data)
		var want map[string]Order
		if err := json.Unmarshal(data, &want); ok && (err != nil || len(want) != 1 || want["buy"] != got) {
			t.Errorf("%q gave %v, expected %v, %v", data, got, want, err)
		}
		if again, ok := Buy.Decode(Buy.MustEncode(got)); !ok || again != got {
			t.Errorf("after %q, %v became %v", data, got, again)
		}
	})
}

var refusals = []struct {
	err    error
	text   string
	isSold bool
}{
	{ErrSold, "already sold", true},
	{fmt.Errorf("%w: seat 1", ErrSold), "already sold: seat 1", true},
	{fmt.Errorf("seat 1: %w", ErrSold), "already sold: seat 1", true},
	{fmt.Errorf("it is %w, sorry", ErrSold), "already sold: it is already sold, sorry", true},
	{fmt.Errorf("%w: already sold", ErrFree), "not sold: already sold", false},
	{errors.New("already soldered"), "already soldered", false},
	{io.EOF, "EOF", false},
}

const (
	refuseCommand = typed.Command[int, int]("refuse")
	refuseQuery   = typed.Query[int, int]("refuse")
	echoCommand   = typed.Command[string, []byte]("echo")
	echoQuery     = typed.Query[string, []byte]("echo")
)

func newRefuser() fsm.Machine {
	refuse := func(_ *Seats, _ *typed.Context, i int) (int, error) { return 0, refusals[i].err }
	echo := func(_ *Seats, _ *typed.Context, s string) ([]byte, error) { return []byte(s), nil }
	return typed.New(typed.Config[Seats]{Name: "refuser"}, typed.OnCommand(refuseCommand, refuse), typed.OnQuery(refuseQuery, refuse),
		typed.OnCommand(echoCommand, echo), typed.OnQuery(echoQuery, echo))
}

func checkTarget(t *testing.T, to typed.Target) {
	t.Helper()
	for i, want := range refusals {
		for _, call := range []func(context.Context, typed.Target, int) (int, error){refuseCommand.Call, refuseQuery.Call} {
			if _, err := call(t.Context(), to, i); fmt.Sprint(err) != want.text || errors.Is(err, ErrSold) != want.isSold || errors.Is(err, io.EOF) {
				t.Errorf("%T: %q arrived as %#v", to, want.err, err)
			}
		}
	}
	if got, err := echoCommand.Call(t.Context(), to, "no JSON"); string(got) != "no JSON" {
		t.Errorf("%T: %q, %v", to, got, err)
	}
}

func TestCallsInUnitTests(t *testing.T) {
	r := fsmtest.Start(t, newRefuser())
	checkTarget(t, r)
	checkTarget(t, r.Caller("ann"))
}

func TestCallsOfClients(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: newRefuser}, func(t *testing.T, c *clustertest.Cluster) {
		ctx, g := t.Context(), c.Group()
		session, err := g.OpenSession(client.SessionOptions{})
		if err != nil {
			t.Fatal(err)
		}
		var written, seen client.Token
		checkTarget(t, g)
		checkTarget(t, session)
		checkTarget(t, g.With(client.CallOptions{Token: &written}))

		shown := func(_ int, err error) string {
			return fmt.Sprintln(client.CodeOf(err), client.HappenedOf(err), errors.Is(err, client.ErrRefused))
		}
		got := shown(refuseCommand.Call(ctx, g, 0)) + shown(refuseQuery.Call(ctx, g, 0)) +
			shown(typed.Command[float64, int]("echo").Call(ctx, g, math.NaN())) +
			shown(typed.Command[string, int]("echo").Call(ctx, g, "x")) + shown(typed.Query[string, int]("echo").Call(ctx, g, "x"))
		if got != "refused yes true\ninvalid no true\ninvalid no false\nresult_gone yes false\ninvalid no false\n" {
			t.Error(got)
		}

		c.Check()
		c.Kill("n1", "n2") // only a stale read works now
		stale := g.With(client.CallOptions{Read: client.ReadOptions{Consistency: client.Stale, After: written}, Token: &seen})
		if _, err := echoQuery.Call(ctx, stale, ""); err != nil || written.Number == 0 || seen.Number < written.Number {
			t.Errorf("wrote %v, saw %v: %v", written, seen, err)
		}
	})
}
