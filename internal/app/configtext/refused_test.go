package configtext

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/app/config"
)

func TestInvalidConfigurations(t *testing.T) {
	const head = "name = \"n1\"\ndata_dir = \"d\"\ngossip { bootstrap_expect = 3 }\n" // the text of a test case begins on line 4
	group := func(more string) string {
		return head + "group \"g\" {\n  engine = \"raft\"\n  machine = \"builtin:kv\"\n" + more + "\n}\n" // the text of the argument begins on line 7
	}
	for _, row := range []struct{ name, text, want string }{
		{"unknown key", head + `nmae = "x"`, `node.hcl:4: Unsupported argument`},
		{"unknown key names what is expected", head + `nmae = "x"`, `Expected here: name, data_dir, insecure, manual_upgrade, zone, replace_after, balance_leaders, gossip {…}`},
		{"unknown key in a block", head + "peer {\n bund = \"x\"\n}", `node.hcl:5: Unsupported argument`},
		{"unknown block", head + `gorup "x" {}`, `node.hcl:4: Unsupported block type`},
		{"block without a label", head + `group {}`, `node.hcl:4: Missing name for group`},
		{"key twice", head + "name = \"x\"", `node.hcl:4: Attribute redefined`},
		{"block twice", head + "peer {}\npeer {}", `node.hcl:5: block peer already exists at node.hcl:4`},
		{"version twice", head + "plugin \"p\" {\n version = \"1\"\n}\nplugin \"p@1\" {}", `node.hcl:7: plugin "p@1" already exists at node.hcl:4`},
		{"plugin of two versions", head + "plugin \"p@1\" {\n version = \"2\"\n}", `node.hcl:4: plugin "p@1": version = "2": expected the one in the block's name`},
		{"plugin of no version", head + "plugin \"p@\" {}", `node.hcl:4: plugin "p@": version = "": expected the one in the block's name`},
		{"plugin by its name, of which there is a later version", head + "plugin \"p@2\" {}\ngroup \"g\" {\n machine = \"plugin:p\"\n}", `node.hcl:6: group "g": machine = "plugin:p": there is no block plugin "p"`},
		{"plugin twice", head + "plugin \"p\" {}\nplugin \"p\" {}", `node.hcl:5: plugin "p" already exists at node.hcl:4`},
		{"group twice", head + "group \"p\" {}\ngroup \"p\" {}", `node.hcl:5: group "p" already exists at node.hcl:4`},
		{"broken syntax", head + `peer {`, `node.hcl:4: Unclosed configuration block`},
		{"a function or variable", head + "peer {\n  bind = env.X\n}", `node.hcl:5: Variables not allowed`},
		{"text where a number goes", head + "log {\n level = 3\n}", `node.hcl:5: log.level is number: expected text in quotes`},
		{"number where text goes", "name = 5", `node.hcl:1: name is number: expected text in quotes`},
		{"text where a truth goes", head + `insecure = "yes"`, `node.hcl:4: insecure is string: expected true or false`},
		{"null", head + `insecure = null`, `node.hcl:4: insecure is null: expected true or false`},
		{"a number with a fraction", group("  replicas = 1.5"), `node.hcl:7: replicas 1.5: expected a whole number`},
		{"a number below zero", group("  replicas = -1"), `node.hcl:7: replicas -1: expected a whole number`},
		{"a number out of all bounds", group("  replicas = 1e99999999"), `node.hcl:7: replicas +Inf: expected a whole number`},
		{"a list of numbers", "gossip {\n join = [1]\n}", `element 1 is number: expected a list of texts`},
		{"text for a list", "gossip {\n join = \"a:1\"\n}", `node.hcl:2: gossip.join is string: expected a list of texts`},
		{"a map with a number", group("  options = { a = 1 }"), `node.hcl:7: options "a" is number: expected a map of texts`},
		{"a size that is none", group("  limits { command_bytes = \"2 potatoes\" }"), `node.hcl:7: limits.command_bytes 2 potatoes: expected a number of bytes`},
		{"a size out of bounds", group("  limits { command_bytes = \"999999999GiB\" }"), `at most 1 TiB`},
		{"a duration that is none", head + "timing { heartbeat = \"soon\" }", `node.hcl:4: timing.heartbeat "soon": expected a duration`},
		{"a duration without unit", head + "timing { heartbeat = 5 }", `node.hcl:4: timing.heartbeat is number: expected a duration such as "500ms" or "2s"`},
		{"a duration below zero", head + "timing { heartbeat = \"-1s\" }", `node.hcl:4: timing.heartbeat "-1s": expected a duration`},

		{"no name", `data_dir = "d"`, `name is not set, and this machine's name cannot be used: expected this node's name`},
		{"a name that is no name", "name = \"a b\"\ndata_dir = \"d\"", `node.hcl:1: name = "a b": expected 1 to 63 letters`},
		{"no data_dir", `name = "n"`, `data_dir is not set: expected a directory`},
		{"data_dir is a file", "name = \"n\"\ndata_dir = \"token\"", `node.hcl:2: data_dir = "token" is not a directory`},
		{"even expect", "name = \"n\"\ndata_dir = \"d\"\ngossip { bootstrap_expect = 4 }", `node.hcl:3: warning: gossip.bootstrap_expect = 4: an even number`},
		{"nothing to join or expect", "name = \"n\"\ndata_dir = \"d\"", `warning: neither gossip.join nor gossip.bootstrap_expect is set`},
		{"a join entry that is no address", "name = \"n\"\ndata_dir = \"d\"\ngossip { join = [\"10.0.0.1\"] }", `node.hcl:3: gossip.join "10.0.0.1": the port is missing`},

		{"no port", head + `peer { bind = "127.0.0.1" }`, `node.hcl:4: peer.bind = "127.0.0.1": the port is missing: expected "HOST:PORT"`},
		{"port zero", head + `peer { bind = "127.0.0.1:0" }`, `port "0": expected a number from 1 to 65535`},
		{"port too high", head + `peer { bind = "127.0.0.1:65536" }`, `port "65536": expected a number from 1 to 65535`},
		{"port by name", head + `peer { bind = "127.0.0.1:http" }`, `port "http": expected a number`},
		{"IPv6 without brackets", head + `peer { bind = "::1:7950" }`, `in brackets`},
		{"IPv6 without port", head + `peer { bind = "[::1]" }`, `in brackets, with a port: expected "[::1]:PORT"`},
		{"a broken IPv4 address", head + `peer { bind = "127.0.0.256:7950" }`, `host "127.0.0.256": expected an address or a host name`},
		{"an address of another machine", head + "insecure = true\npeer { bind = \"10.0.0.1:7950\" }", `node.hcl:5: warning: peer.bind = "10.0.0.1:7950": this machine does not have the address`},
		{"a host with a space", head + `peer { bind = "a b:7950" }`, `host "a b": expected an address or a host name`},
		{"empty", head + `peer { bind = "" }`, `node.hcl:4: peer.bind = "": the port is missing`},
		{"a name that does not resolve", head + `peer { bind = "nowhere.invalid:7950" }`, `the name does not resolve (no such host)`},
		{"a name for clients that does not resolve", head + `client { advertise = "nowhere.invalid:7960" }`, `node.hcl:4: warning: client.advertise = "nowhere.invalid:7960": the name does not resolve here (no such host)`},
		{"advertise everything", head + `peer { advertise = "0.0.0.0:7950" }`, `node.hcl:4: peer.advertise = "0.0.0.0:7950": expected the one address at which other nodes reach`},
		{"advertise without port", head + `peer { advertise = "10.0.0.1" }`, `node.hcl:4: peer.advertise = "10.0.0.1": the port is missing`},
		{"two ports the same", head + `peer { bind = "127.0.0.1:7946" }`, `peer.bind = "127.0.0.1:7946" is also gossip.bind`},
		{"two ports the same by wildcard", head + "insecure = true\npeer { bind = \"0.0.0.0:7946\" }", `is also gossip.bind`},
		{"[::] and no IPv6 address", head + "insecure = true\npeer { bind = \"[::]:7950\" }", `peer.advertise is not set: this machine has no address beyond loopback`},

		{"peer beyond loopback", head + `peer { bind = "10.0.0.1:7950" }`, `node.hcl:4: peer.bind = "10.0.0.1:7950" is beyond loopback without TLS`},
		{"client beyond loopback", head + `client { bind = "10.0.0.1:7960" }`, `node.hcl:4: client.bind = "10.0.0.1:7960" is beyond loopback without TLS and a token`},
		{"client beyond loopback with TLS but no token", head + "client { bind = \"10.0.0.1:7960\" }\ntls {\n ca_file = \"ca.pem\"\n cert_file = \"n1.pem\"\n key_file = \"n1-key.pem\"\n}", `without TLS and a token`},
		{"half of TLS", head + `tls { ca_file = "ca.pem" }`, `node.hcl:4: tls.cert_file is not set: TLS needs`},
		{"a certificate that is not there", head + "tls {\n ca_file = \"none.pem\"\n cert_file = \"n1.pem\"\n key_file = \"n1-key.pem\"\n}", `node.hcl:5: tls.ca_file = "none.pem": no such file or directory; expected a certificate authority`},
		{"a certificate that is a directory", head + "tls {\n ca_file = \".\"\n cert_file = \"n1.pem\"\n key_file = \"n1-key.pem\"\n}", `tls.ca_file = "." is a directory`},
		{"a key that is not there", "name = \"n\"\ndata_dir = \"d\"\ngossip {\n bootstrap_expect = 1\n encrypt_file = \"none\"\n}", `node.hcl:5: gossip.encrypt_file = "none": no such file`},
		{"an empty token", head + `client { token_file = "empty" }`, `node.hcl:4: client.token_file = "empty" is empty, or has only comments; expected the administrator's token`},
		{"a read-only token alone", head + `client { readonly_token_file = "rtoken" }`, `client.token_file is not: without it everyone is an administrator`},
		{"an unknown timing", "name = \"n\"\ndata_dir = \"d\"\ngossip {\n bootstrap_expect = 1\n timing = \"slow\"\n}", `node.hcl:5: gossip.timing = "slow": expected lan, wan, local`},
		{"an unknown level", head + `log { level = "loud" }`, `node.hcl:4: log.level = "loud": expected debug, info, warn, error`},
		{"an unknown format", head + `log { format = "xml" }`, `node.hcl:4: log.format = "xml": expected text, json`},

		{"plugin without path", head + `plugin "p" {}`, `node.hcl:4: plugin "p": path is not set`},
		{"plugin with a bad name", head + `plugin "p/q" {}`, `node.hcl:4: plugin "p/q": the name: expected`},
		{"plugin without patience", head + "plugin \"p\" {\n path = \"orders\"\n batch_deadline = \"50ms\"\n}", `node.hcl:6: plugin "p": batch_deadline = 50ms: expected 1s or more`},
		{"plugin missing", head + "plugin \"p\" {\n path = \"none\"\n}", `node.hcl:5: plugin "p": path = "none": no such file or directory`},
		{"plugin is a directory", head + "plugin \"p\" {\n path = \".\"\n}", `node.hcl:5: plugin "p": path = "." is not a file`},
		{"plugin not executable", head + "plugin \"p\" {\n path = \"plain\"\n}", `node.hcl:5: plugin "p": path = "plain" is not executable: chmod +x`},
		{"plugin without sum", head + "plugin \"p\" {\n path = \"orders\"\n}", `node.hcl:4: plugin "p": sha256 is not set: the file has now`},
		{"plugin with half a sum", head + "plugin \"p\" {\n path = \"orders\"\n sha256 = \"abcd\"\n}", `node.hcl:6: plugin "p": sha256 = "abcd": expected 64 hexadecimal digits`},
		{"plugin with another sum", head + "plugin \"p\" {\n path = \"orders\"\n sha256 = \"" + sum("other") + "\"\n}", `node.hcl:6: plugin "p": the checksum differs: expected ` + sum("other") + `, the file orders has ` + sum("#!machine")},
		{"plugin that the host refuses", head + "plugin \"bad\" {\n path = \"orders\"\n sha256 = \"" + sum("#!machine") + "\"\n}", `node.hcl:4: plugin bad: its directory may be written by everyone`},

		{"group with a bad name", head + "group \"a b\" {\n engine = \"raft\"\n machine = \"builtin:kv\"\n}", `node.hcl:4: group "a b": the name: expected`},
		{"group with a reserved name", head + "group \"system\" {\n engine = \"raft\"\n machine = \"builtin:kv\"\n}", `node.hcl:4: group "system": the name is reserved`},
		{"no engine", head + "group \"g\" {\n machine = \"builtin:kv\"\n}", `node.hcl:4: group "g": engine is not set: expected one of raft`},
		{"unknown engine", head + "group \"g\" {\n engine = \"paxos\"\n machine = \"builtin:kv\"\n}", `node.hcl:5: group "g": engine = "paxos": expected one of raft`},
		{"no machine", head + "group \"g\" {\n engine = \"raft\"\n}", `node.hcl:4: group "g": machine is not set: expected "builtin:NAME" (kv)`},
		{"unknown machine", head + "group \"g\" {\n engine = \"raft\"\n machine = \"builtin:sql\"\n}", `node.hcl:6: group "g": machine = "builtin:sql": expected one of builtin:kv`},
		{"unknown plugin", head + "group \"g\" {\n engine = \"raft\"\n machine = \"plugin:sql\"\n}", `node.hcl:6: group "g": machine = "plugin:sql": there is no block plugin "sql"`},
		{"machine of no kind", head + "group \"g\" {\n engine = \"raft\"\n machine = \"kv\"\n}", `node.hcl:6: group "g": machine = "kv": expected "builtin:NAME" or "plugin:NAME"`},
		{"plugin of another version", head + "plugin \"p\" {\n path = \"orders\"\n sha256 = \"" + sum("#!machine") + "\"\n version = \"1\"\n}\ngroup \"g\" {\n engine = \"raft\"\n machine = \"plugin:p@2\"\n}", `node.hcl:11: group "g": machine = "plugin:p@2": block plugin "p" has version "1"`},
		{"no replicas", group("  replicas = 0"), `node.hcl:7: group "g": replicas = 0: expected 1 or more`},
		{"even replicas", group("  replicas = 2"), `node.hcl:7: warning: group "g": replicas = 2: an even number survives no more failures than 1`},
		{"expect below replicas", group("  replicas = 5"), `node.hcl:7: group "g": replicas = 5 is more than gossip.bootstrap_expect = 3`},
		{"unknown durability", group("  durability = \"tape\""), `node.hcl:7: group "g": durability = "tape": expected "disk" or "memory"`},
		{"memory on raft", group("  durability = \"memory\""), `node.hcl:7: group "g": durability = "memory": raft always writes to disk`},
		{"memory", head + "group \"g\" {\n engine = \"swift\"\n machine = \"builtin:kv\"\n replicas = 3\n durability = \"memory\"\n}", `node.hcl:8: warning: group "g": durability = "memory": acknowledged writes are only in memory; when more than 1 of the 3 replicas stop`},
		{"memory alone", head + "group \"g\" {\n engine = \"swift\"\n machine = \"builtin:kv\"\n replicas = 1\n durability = \"memory\"\n}", `node.hcl:8: warning: group "g": durability = "memory": acknowledged writes are only in memory; when a replica stops`},
		{"unknown option", group("  options = { fast = \"yes\" }"), `node.hcl:7: group "g": options: unknown option fast`},
		{"election before heartbeat", head + "timing {\n heartbeat = \"2s\"\n election = \"1s\"\n}", `node.hcl:6: timing.election = 1s is less than timing.heartbeat = 2s`},
	} {
		t.Run(row.name, func(t *testing.T) {
			if _, said := all(t, files(t), "node.hcl", row.text); !strings.Contains(said, row.want) {
				t.Errorf("said:\n%sexpected:\n%s", said, row.want)
			}
		})
	}
}

func TestWildcardNeedsAnAdvertiseAddress(t *testing.T) {
	text := "name = \"n\"\ndata_dir = \"d\"\ninsecure = true\ngossip { bootstrap_expect = 1 }\npeer {\n  bind = \"0.0.0.0:7950\"\n}\n"
	one := []net.IP{net.IPv6loopback, net.IPv4(127, 0, 0, 1), net.IPv4(10, 1, 2, 3), net.ParseIP("fe80::1")}
	for _, row := range []struct {
		name, want, said string
		addrs            []net.IP
		err              error
	}{
		{"the only address is taken", "10.1.2.3:7950", "", one, nil},
		{"several are named", "", "node.hcl:6: peer.bind = \"0.0.0.0:7950\" means all addresses, and peer.advertise is not set: this machine has several (10.1.2.3, 192.168.0.1)", append([]net.IP{net.IPv4(192, 168, 0, 1)}[:0:0], net.IPv4(10, 1, 2, 3), net.IPv4(192, 168, 0, 1)), nil},
		{"the only IPv6 address is taken", "[fd00::5]:7950", "", []net.IP{one[1], one[3], net.ParseIP("fd00::5")}, nil},
		{"IPv4 comes first", "10.1.2.3:7950", "", []net.IP{net.ParseIP("fd00::5"), one[2]}, nil},
		{"none", "", "has no address beyond loopback", one[:2], nil},
		{"unknown", "", "cannot be listed (no interfaces)", nil, errors.New("no interfaces")},
	} {
		t.Run(row.name, func(t *testing.T) {
			c, ps := Parse("node.hcl", []byte(text))
			if err := ps.Err(); err != nil {
				t.Fatal(err)
			}
			k := known()
			k.Addrs = func() ([]config.HostAddr, error) { return hostAddrs(row.addrs...), row.err }
			err := c.Check(k).Err()
			if row.said == "" && (err != nil || c.Peer.Advertise != row.want) {
				t.Fatalf("advertise %q, %v", c.Peer.Advertise, err)
			}
			if row.said != "" && (err == nil || !strings.Contains(err.Error(), row.said)) {
				t.Fatalf("said %v, expected %s", err, row.said)
			}
		})
	}
}

func TestExposedPortsWithLeave(t *testing.T) {
	for _, text := range []string{
		`insecure = true`,
		"tls {\n ca_file = \"ca.pem\"\n cert_file = \"n1.pem\"\n key_file = \"n1-key.pem\"\n}",
	} {
		_, said := all(t, files(t), "node.hcl", "name = \"n\"\ndata_dir = \"d\"\ngossip { bootstrap_expect = 1 }\npeer { bind = \"10.0.0.1:7950\" }\nclient {\n bind = \"[fd00::1]:7960\"\n token_file = \"token\"\n}\n"+text)
		const elsewhere = "this machine does not have the address"
		if n := strings.Count(said, "\n"); n != 2 || strings.Count(said, elsewhere) != n {
			t.Errorf("%s: said\n%s\nexpected two warnings of addresses", text, said)
		}
	}
}
