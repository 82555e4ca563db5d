package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
)

func TestConsumerCommands_extended(t *testing.T) {
	const rewound = `consumer mail of group g has stopped\. Undo .* after \d{16}-.*'diarchy consumer resume g mail'`
	steps := [][2]string{
		{"consumer create g mail --topic paid/ --prefix", "rejects commands .* 64 MiB"},
		{"consumer create g mail", "Error: .* selects other topics"},
		{"kv put paid/1 v", ""},
		{"kv put other v", ""},
		{"group status g", `mail +paid/\* +1 +\d+ B +\d`},
		{"group snapshot save g later.backup", ""},
		{"group snapshot inspect later.backup", `Consumer mail +newest \S{46}, 1 event in`},
		{"consumer list g", `OLDEST\nmail .* \d{16}-\S{29}\n$`},
		{"group limits g --backlog-bytes 10", "backlog of consumers: 10 bytes"},
		{"kv put paid/2 v", `Error: .* consumer "mail"`},
		{"consumer delete g mail", "Error: .* 1 event:"},
		{"consumer run g mail --webhook=", "Error: --webhook is empty"},
		{"consumer run g mail --webhook=http://127.0.0.1:1", "Error: .* needs both"},
		{"consumer run g mail", `^\{"id":"[^"]{46}","type":"paid/1","timestamp":"[^"]+"\}\n$`},
		{"consumer list g", `mail +paid/\* +0 +0 B +- +- +-\n$`},
		{"backup restore cluster.backup --group g --confirm g", rewound},
		{"consumer resume g mail", ""},
		{"group snapshot restore g later.backup", "would stop consumer mail .*\nError"},
		{"group snapshot restore g later.backup --confirm g", rewound},
		{"consumer list g", rewound},
		{"consumer run g mail", "^Error: .* survived"},
		{"consumer resume g mail", ""},
		{"consumer list g -o json", `"events": 1,`},
		{"consumer skip g mail", "Error: .* either"},
		{"consumer skip g mail --all", "^cluster .*\ndropped 1 event: "},
		{"consumer skip g mail --all -o json", `"dropped": 0,`},
		{"consumer delete g mail", ""},
		{"consumer delete g mail --force", "Error: .* no consumer"},
		{"consumer create g audit", ""},
		{"kv put other v", ""},
	}
	for _, engine := range []string{"raft", "vsr"} {
		t.Chdir(t.TempDir())
		synctest.Test(t, func(t *testing.T) {
			c := noderig.New(t)
			addr, _ := kvNodes(t, c, 3, engine, func() fsm.Machine { return kv.New() })
			for _, step := range steps {
				var out strings.Builder
				root := newRoot(stdio{out: &out, err: &out})
				root.SetArgs(strings.Fields(step[0] + " --addr " + addr))
				root.SetOut(&out)
				root.SetErr(&out)
				ctx, interrupt := context.WithTimeout(t.Context(), time.Minute)
				err := root.ExecuteContext(context.WithValue(ctx, dialKey{}, dialFunc(c.Dial)))
				interrupt()
				if err != nil {
					fmt.Fprint(&out, "Error: ", err)
				}
				if !regexp.MustCompile(step[1]).MatchString(out.String()) || (err != nil) != strings.Contains(step[1], "Error") {
					t.Fatalf("%s on %s:\n%s\nexpected %s", step[0], engine, &out, step[1])
				}
			}
			time.Sleep(90 * time.Second)
			page, err := c.HTTP.Get("http://" + addr + "/?group=g")
			if err != nil {
				t.Fatal(err)
			}
			defer page.Body.Close()
			if html, _ := io.ReadAll(page.Body); !regexp.MustCompile(`>audit<.*\n<td>1 event<.*1 min ago`).Match(html) {
				t.Errorf("the web UI lacks the backlog:\n%s", html)
			}
		})
	}
}

func TestConsumerRunRefusesAPipe(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	for flag, isRefused := range map[string]bool{"": true, "--i-accept-loss": false} {
		root := newRoot(stdio{out: w, err: io.Discard})
		root.SetArgs(strings.Fields("consumer run g mail " + flag))
		root.SetOut(w)
		dial := func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
		err := root.ExecuteContext(context.WithValue(t.Context(), dialKey{}, dialFunc(dial)))
		if strings.Contains(fmt.Sprint(err), "is a pipe") != isRefused {
			t.Errorf("with %q: %v", flag, err)
		}
	}
}
