package address

import "testing"

func TestWithPort(t *testing.T) {
	for _, c := range [][3]string{
		{"https", "name", "name:443"}, {"http", "name", "name:80"}, {"https", "name:1", "name:1"},
		{"https", "[::1]", "[::1]:443"}, {"https", "[::1]:1", "[::1]:1"}, {"https", "", ""},
	} {
		if got := WithPort(c[0], c[1]); got != c[2] {
			t.Errorf("%s://%s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}
