package discovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"golang.org/x/net/dns/dnsmessage"
)

// nameServer starts a DNS server on loopback, and returns a resolver that asks it. The server
// answers every query for A, AAAA or SRV records with the given records.
func nameServer(t *testing.T, a, aaaa []string, srv map[string]uint16) *net.Resolver {
	t.Helper()
	pc, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		buf := make([]byte, 1500)
		for {
			n, from, err := pc.ReadFrom(buf)
			if err != nil {
				return
			}
			if b, err := answer(buf[:n], a, aaaa, srv); err == nil {
				pc.WriteTo(b, from)
			}
		}
	}()
	t.Cleanup(func() { pc.Close(); <-done })
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "udp", pc.LocalAddr().String())
	}}
}

func answer(query []byte, a, aaaa []string, srv map[string]uint16) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil {
		return nil, err
	}
	m.Response, m.Authoritative, m.Additionals = true, true, nil
	q := m.Questions[0]
	add := func(b dnsmessage.ResourceBody) {
		m.Answers = append(m.Answers, dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class, TTL: 1}, Body: b})
	}
	switch q.Type {
	case dnsmessage.TypeA:
		for _, s := range a {
			add(&dnsmessage.AResource{A: [4]byte(net.ParseIP(s).To4())})
		}
	case dnsmessage.TypeAAAA:
		for _, s := range aaaa {
			add(&dnsmessage.AAAAResource{AAAA: [16]byte(net.ParseIP(s))})
		}
	case dnsmessage.TypeSRV:
		for target, port := range srv {
			add(&dnsmessage.SRVResource{Target: dnsmessage.MustNewName(target), Port: port})
		}
	}
	return m.Pack()
}

func addrsOf(t *testing.T, source string, r *net.Resolver) ([]string, error) {
	t.Helper()
	d, err := parseSource(source, r)
	if err != nil {
		t.Fatal(err)
	}
	if d.String() != source {
		t.Errorf("String of %q is %q", source, d.String())
	}
	out, err := d.Addrs(context.Background())
	slices.Sort(out)
	return out, err
}

func TestParseSourceRefuses(t *testing.T) {
	for s, says := range map[string]string{
		"":                       "expected host:port",
		"host:port":              "port must be a number",
		"1.2.3.4:70000":          "port must be a number",
		"1.2.3.4:0":              "port 0",
		"a:b:c":                  "for IPv6 [address]:port",
		"gopher://x":             "unknown scheme gopher://",
		"dns://":                 "nothing follows",
		"dns://host:x":           "expected dns://host:port",
		"dns+srv://name:80":      "expected dns+srv://name",
		"file://":                "nothing follows",
		"exec://":                "nothing follows",
		"exec://   ":             "expected a command",
		"exec://cmd 'not closed": "is not closed",
	} {
		if _, err := ParseSource(s); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %v; expected %q", s, err, says)
		}
	}
	for _, s := range []string{"host", "host:1", "1.2.3.4", "::1", "[::1]:5", "dns://host", "dns+srv://_a._udp.b.c"} {
		if _, err := ParseSource(s); err != nil {
			t.Errorf("%q: %v", s, err)
		}
	}
}

func TestDNSSources(t *testing.T) {
	r := nameServer(t, []string{"10.0.0.1", "10.0.0.2"}, []string{"2001:db8::1"}, map[string]uint16{"n1.example.": 1001, "n2.example.": 1002})
	got, err := addrsOf(t, "dns://nodes.example:7000", r)
	if want := []string{"10.0.0.1:7000", "10.0.0.2:7000", "[2001:db8::1]:7000"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("dns: %v, %v", got, err)
	}
	got, err = addrsOf(t, "dns+srv://_gossip._udp.example", r)
	if want := []string{"n1.example:1001", "n2.example:1002"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("dns+srv: %v, %v", got, err)
	}
	none := nameServer(t, nil, nil, nil)
	for _, s := range []string{"dns://nodes.example:1", "dns+srv://_gossip._udp.example"} {
		if got, err := addrsOf(t, s, none); err == nil || len(got) != 0 {
			t.Errorf("%s without records: %v, %v", s, got, err)
		}
	}
}

// SRV records lead to a node; their targets are resolved too.
func TestJoinBySRV(t *testing.T) {
	a := start(t, config("n1"))
	_, port, _ := net.SplitHostPort(a.gossipAddr())
	n, _ := strconv.Atoi(port)
	conf := config("n2")
	conf.Resolver = nameServer(t, []string{"127.0.0.1"}, nil, map[string]uint16{"n1.example.": uint16(n)})
	conf.Join = []string{"dns+srv://_gossip._udp.example"}
	b := start(t, conf)
	sees(t, b, "n1=alive n2=alive")
}

func TestFileSource(t *testing.T) {
	path := filepath.Join(t.TempDir(), "addrs")
	for _, c := range []struct {
		text string
		want []string
		says string
	}{
		{"10.0.0.1:1 # first\n\n# none\n\t[::1]:2\r\nhost\n", []string{"10.0.0.1:1", "[::1]:2", "host"}, ""},
		{"10.0.0.1:1\na:b:c\n10.0.0.2:1", []string{"10.0.0.1:1", "10.0.0.2:1"}, "line 2: address \"a:b:c\""},
		{"", nil, ""},
		{strings.Repeat("h:1\n", sourceAddrsMax+1), slices.Repeat([]string{"h:1"}, sourceAddrsMax), "more than 256"},
		{strings.Repeat("x", sourceBytesMax+1), nil, "over the limit"},
	} {
		writeFile(t, path, c.text)
		got, err := addrsOf(t, "file://"+path, nil)
		if !slices.Equal(got, c.want) || (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%.30q: %v, %v; expected %v, %q", c.text, got, err, c.want, c.says)
		}
	}
}

func TestExecSource(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("needs sh")
	}
	for _, c := range []struct {
		cmd  string
		want []string
		says string
	}{
		{`printf 10.0.0.1:1\n10.0.0.2:2\n`, []string{"10.0.0.1:1", "10.0.0.2:2"}, ""},
		{`sh -c 'echo "$1:9"' x "a host"`, nil, "line 1: address \"a host:9\""},
		{`sh -c "echo no cloud today >&2; exit 3"`, nil, "exit status 3: no cloud today"},
		{`/no/such/command`, nil, "no such file"},
		{`sh -c "head -c 70000 /dev/zero"`, nil, "printed more than 65536 bytes"},
	} {
		got, err := addrsOf(t, "exec://"+c.cmd, nil)
		if c.want != nil && !slices.Equal(got, c.want) || (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %.100v, %v; expected %v, %q", c.cmd, got, err, c.want, c.says)
		}
	}
}

// A command that hangs is killed together with its child processes.
func TestExecSourceTimeout(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("needs sh")
	}
	pidFile := filepath.Join(t.TempDir(), "pid")
	var b []byte
	for timeout := 500 * time.Millisecond; len(b) == 0; timeout *= 2 { // a busy computer may start the command late
		s := &execSource{args: []string{"sh", "-c", "sleep 600 & echo $! > " + pidFile + "; wait"}, timeout: timeout}
		if got, err := s.Addrs(context.Background()); err == nil || !strings.Contains(err.Error(), "did not finish within") {
			t.Fatalf("%v, %v", got, err)
		}
		b, _ = os.ReadFile(pidFile)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		t.Fatal(err)
	}
	shows(t, "the grandchild is gone", func() (bool, string) {
		state, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		// A killed process stays as a zombie if no parent reaps it.
		return err != nil || strings.Contains(string(state), ") Z "), string(state)
	})
}
