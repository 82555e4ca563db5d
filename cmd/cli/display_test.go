package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

func TestANodesTextCannotControlTheTerminal(t *testing.T) {
	const text = "\x1b[31mred\u009b2J"
	h := clusterOf(1, 1)
	h.Problems[0].Text, h.Groups[0].Health.Problems[0].Text = text, text
	t.Setenv("DIARCHY_TOKEN", "right")
	t.Setenv("DIARCHY_ADDR", judged{health: h, unready: map[service.Question][]string{service.ForAll: {text}}}.serve(t))
	for _, line := range []string{"status", "status -o json", "group status orders", "ready", "ready -o json"} {
		if out, _ := diarchy(t, strings.Fields(line)...); !strings.Contains(out, `\u001b[31mred\u009b2J`) || strings.ContainsAny(out, "\x1b\u009b") {
			t.Errorf("%s: %q", line, out)
		}
	}
	var table strings.Builder
	if _ = writeTable(&table, []string{"A"}, [][]string{{"x\nforged\trow"}}); table.String() != "A\nx\\nforged\\trow\n" {
		t.Errorf("a table: %q", &table)
	}
}

// keyValueNode returns a function that runs 'diarchy kv' on a new node, with a text as standard input.
func keyValueNode(t *testing.T) func(in string, args ...string) (string, int) {
	t.Setenv("DIARCHY_TOKEN", "right")
	t.Setenv("DIARCHY_ADDR", nodeInMemory(t, nil))
	return func(in string, args ...string) (string, int) {
		var out bytes.Buffer
		code := run(append([]string{"kv", "--group", servertest.GroupName}, args...), stdio{in: strings.NewReader(in), out: &out, err: &out})
		return out.String(), code
	}
}

func TestKeysAndValuesStayTheirBytes(t *testing.T) {
	kv := keyValueNode(t)
	const value = "\xff\xfe\x1b[31m\r\n\x00"
	kv("", "put", "bin\xfe", "--file", write(t, t.TempDir()+"/value", value))
	kv(value, "put", "--key-base64", "Ymlu/w==", "-")
	var list struct{ Items []keyJSON }
	out, _ := kv("", "list", "-o", "json")
	if err := json.Unmarshal([]byte(out), &list); err != nil || fmt.Sprintf("%q", list.Items) != `[{"" "bin\xfe"} {"" "bin\xff"}]` {
		t.Errorf("the list: %s, %v", out, err)
	}
	for line, want := range map[string]string{
		"get --key-base64 Ymlu/g==":               value,
		"get bin\xff":                             value,
		"get bin\xff -o json":                     `"key_base64": "Ymlu/w=="`,
		"list --limit 1":                          `--after $'bin\xfe'`,
		"list Ymlu --limit 1 --key-base64":        "--after Ymlu/g==",
		"list --key-base64 --after Ymlu/g== Ymlu": "REVISION\n\"bin\\xff\"",
		"get bin\xff --token-file " + write(t, t.TempDir()+"/none", "# later"): "none has no token",
		"get --key-base64 bin!": "is not base64",
	} {
		if out, _ := kv("", strings.Fields(line)...); !strings.Contains(out, want) {
			t.Errorf("%q: %q, expected %q", line, out, want)
		}
	}
	if out, _ := diarchy(t, "group", "status", "M\xfcller", "-o", "json"); !strings.Contains(out, "is not UTF-8") || !strings.Contains(out, `"happened": "no"`) {
		t.Errorf("a name that is not UTF-8: %s", out)
	}
	if fields := withValue([]byte("\"\xfe\""), map[string]any{}); fields["json"] != nil {
		t.Errorf("an answer that is not UTF-8 counts as JSON: %q", fields)
	}
}

func TestTransactionsAsPeopleSaveThem(t *testing.T) {
	kv := keyValueNode(t)
	const latin1 = "{\"then\":\r\n[{\"op\":\"add\",\"key\":\"M\xfcller\",\"by\":1}]}"
	var utf16 string
	for i := range len(latin1) {
		utf16 += latin1[i:i+1] + "\x00"
	}
	for _, c := range []struct{ in, want string }{
		{latin1, "line 2 is not UTF-8"}, {utf16, "in UTF-16 with a byte order mark"}, {"\xff\xfe" + utf16, "  1 (revision"},
		{"\ufeff" + strings.Replace(latin1, "\xfc", "ü", 1), "  2 (revision"}, {"\ufeffthen add Müller 1\r\n", "  3 (revision"},
	} {
		if out, _ := kv(c.in, "txn"); !strings.Contains(out, c.want) {
			t.Errorf("%q: %s", c.in, out)
		}
	}
}

func TestNoMessageRepeatsASecret(t *testing.T) {
	const token, own = "q7Hn2LxVb9/TzR4mKc8WdYf3GsJp6AeU1oNiB5tXabE=", "3f2a91c0b0c6f3a1"
	dir := t.TempDir()
	file := func(text string) string {
		return write(t, t.TempDir()+"/node.hcl", fmt.Sprintf("name = \"n1\"\ndata_dir = %q\n%s\n", dir, text))
	}
	t.Setenv("DIARCHY_ADDR", closedPort(t))
	for _, line := range []string{
		"members --token-file " + token, "members --token-file " + own, "members " + token, token, "members -x" + token,
		"members -o json --timeout " + token, "members --addr " + token, "members --addr https://ann:" + own + "@n1",
		"members --ca-file " + token, "backup inspect x --identity " + own,
		"validate " + token, "validate -o json " + file(`client { token_file = "`+own+`" }`), "validate " + file(strings.Replace(token, "/", "_", 1)+"1"),
		"agent -c " + file(`gossip { encrypt_file = "`+token+`" }`), "validate " + file("") + " --peer-bind " + token,
		"backup list -c " + file("backup {\nto = \"s3://bucket\"\ns3 { credentials_file = \""+own+"\" }\n}"),
	} {
		out, code := diarchy(t, strings.Fields(line)...)
		if code == 0 || !strings.Contains(out, display.Hidden) || strings.Contains(out, token[2:12]) || strings.Contains(out, own) {
			t.Errorf("%s: %d, %s", line, code, out)
		}
	}
}

func TestRulesThatMeanSomethingElse(t *testing.T) {
	t.Setenv("DIARCHY_ADDR", closedPort(t))
	saved := t.TempDir() + "/token"
	for line, want := range map[string]string{
		"add team --write kv: --save " + saved: "has no keys after the colon", "change team --read kv:": "has no keys after the colon",
		"add team --write kv:a/*":    `warning: --write "kv:a/*": in keys a star is an ordinary character; "kv:a/" means`,
		"add team --read kv --save=": "--save is empty",
	} {
		if out, _ := diarchy(t, strings.Fields("access "+line)...); !strings.Contains(out, want) {
			t.Errorf("%s: %s", line, out)
		}
	}
	if _, err := os.Stat(saved); err == nil {
		t.Error("a refused command has written a token")
	}
}
