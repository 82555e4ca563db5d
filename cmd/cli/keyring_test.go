package cli

import (
	"bytes"
	"strings"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// The advice says which keys can be removed, and which nodes lack one of the keys.
func TestKeyringAdvice(t *testing.T) {
	for _, c := range []struct{ keys, want string }{
		{"a | a | a", "Every node has the same key."},
		{"plain | plain", "Gossip is not encrypted."},
		{"a | a b | a", "Keep a on every node until every node has another key.\nb is not on n1, n3."},
		{"a b | b a | a b", "Every node has a and b. You can remove all of them but one."},
		{"a b | b | b", "Keep b on every node until every node has another key.\na is not on n2, n3."},
		{"a b | a b | ", "Every node has a and b. You can remove all of them but one.\nNot known: n3. Before you remove a key, give these nodes one that stays."},
		{"a | b", "No key is on every node"},
	} {
		var members []*pb.PoolMember
		for i, keys := range strings.Split(c.keys, "|") {
			members = append(members, &pb.PoolMember{Name: "n" + string(rune('1'+i)), GossipKeys: strings.Fields(keys)})
		}
		if got := keyringAdvice(spreadOf(members, keysOf)); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s:\n%s\nexpected:\n%s", c.keys, got, c.want)
		}
	}
}

func TestTLSAdvice(t *testing.T) {
	members := []*pb.PoolMember{
		{Name: "n1", Certificate: &pb.Certificate{Authority: "a", Trusted: []string{"a", "b"}}},
		{Name: "n2", Certificate: &pb.Certificate{Authority: "a", Trusted: []string{"a"}}},
		{Name: "n3"},
	}
	got := tlsAdvice(members)
	want := "Every node trusts a, which has signed the certificates of n1, n2.\n" +
		"b is not trusted by n2: use no certificate signed by it yet.\nNot known: n3."
	if got != want {
		t.Errorf("%s\nexpected:\n%s", got, want)
	}
	if got := tlsAdvice(members[2:]); got != "The nodes do not use TLS." {
		t.Error(got)
	}
}

func TestMembersShowExpiry(t *testing.T) {
	now := time.Now()
	in := func(days int) int64 { return now.Add(time.Duration(days)*24*time.Hour + time.Hour).Unix() }
	members := []*pb.PoolMember{
		{Name: "n1", Certificate: &pb.Certificate{Expires: in(300), AuthorityExpires: in(12)}},
		{Name: "n2", Certificate: &pb.Certificate{Expires: in(-2), AuthorityExpires: in(900)}},
		{Name: "n3", Certificate: &pb.Certificate{Expires: in(300), AuthorityExpires: in(900)}},
	}
	var out bytes.Buffer
	cmd := newRoot(stdio{})
	cmd.SetOut(&out)
	if err := printMembers(cmd, members); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(out.String(), "\n")
	if !strings.Contains(lines[1], "(in 12 days)") || !strings.Contains(lines[2], "(EXPIRED)") || strings.Contains(lines[3], "(") {
		t.Errorf("members:\n%s", &out)
	}
}
