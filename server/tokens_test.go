package server

import (
	"net/http"
	"testing"
)

func TestTokensCanBeChanged(t *testing.T) {
	s := &Server{}
	if err := s.SetTokens("old-admin", "old-read"); err != nil {
		t.Fatal(err)
	}
	sent := func(token string) sender {
		return s.callers.sender(&http.Request{Header: http.Header{"Authorization": {"Bearer " + token}}})
	}
	have := func(token string) permission {
		if who := sent(token); who.caller != nil {
			return who.all
		}
		return anyone
	}
	if have("old-admin") != admin || have("old-read") != reader {
		t.Fatal("the first tokens do not work")
	}
	old := sent("old-admin").ended()
	if err := s.SetTokens("new-admin", "new-read"); err != nil {
		t.Fatal(err)
	}
	select {
	case <-old:
	default:
		t.Error("the requests of a removed token go on")
	}
	kept := sent("new-admin").ended()
	if have("new-admin") != admin || have("new-read") != reader || have("old-admin") != anyone || have("old-read") != anyone {
		t.Fatal("the tokens were not replaced")
	}
	if err := s.SetTokens("new-admin\nnext-admin", "new-read\nnext-read"); err != nil {
		t.Fatal(err)
	}
	select {
	case <-kept:
		t.Error("another token ended the requests of one that is still valid")
	default:
	}
	for token, want := range map[string]permission{
		"new-admin": admin, "next-admin": admin, "new-read": reader, "next-read": reader, "new-admin next-admin": anyone,
	} {
		if have(token) != want {
			t.Errorf("of several tokens, %q has permission %d, expected %d", token, have(token), want)
		}
	}
	for _, bad := range [][2]string{{"", ""}, {"", "x"}, {"\n", ""}, {"same", "same"}, {"a\nsame", "same\nb"}} {
		if err := s.SetTokens(bad[0], bad[1]); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
	if have("new-admin") != admin || have("") != anyone {
		t.Fatal("a refused change replaced the tokens")
	}
	open := &Server{}
	open.callers.open = true
	if err := open.SetTokens("token", ""); err == nil {
		t.Error("a running server without a token accepted one")
	}
}
