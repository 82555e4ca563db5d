package server

import "testing"

func TestClientOf(t *testing.T) {
	token, everybody := &caller{name: "shop", life: t.Context()}, &caller{all: admin}
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"192.0.2.1:1", "192.0.2.1:2", true}, {"192.0.2.1:1", "[::ffff:192.0.2.1]:1", true}, {"192.0.2.1:1", "192.0.2.2:1", false},
		{"[2001:db8::1]:1", "[2001:db8::2]:1", true}, {"[2001:db8::1]:1", "[2001:db8:0:1::1]:1", false},
	} {
		if a, b := clientOf(nil, c.a), clientOf(everybody, c.b); (a == b) != c.same {
			t.Errorf("%s is %q, and %s is %q", c.a, a, c.b, b)
		}
		if clientOf(token, c.a) != clientOf(token, c.b) {
			t.Errorf("a token is two clients at %s and %s", c.a, c.b)
		}
	}
}
