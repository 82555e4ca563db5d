package service

import "testing"

func FuzzEventPosition(f *testing.F) {
	for _, p := range []EventPosition{{}, AfterCommand(Token{Number: 7}), {History: [16]byte{1}, Number: 1 << 52, Tick: 300, Count: 2}} {
		if got, err := ParseEventPosition(p.String()); got != p || err != nil {
			f.Errorf("%s is read as %+v, %v", p, got, err)
		}
		f.Add(p.String())
	}
	for _, text := range []string{"7.", "7.00", "x", "-1", "7.zz", "7.0000000000000000000000000000000000ffffffffffffffffffff"} {
		if p, err := ParseEventPosition(text); err == nil {
			f.Errorf("%q is read as %+v", text, p)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, _ := ParseEventPosition(text)
		if again, err := ParseEventPosition(p.String()); again != p || err != nil {
			t.Errorf("%q, %+v, %+v, %v", text, p, again, err)
		}
	})
}
