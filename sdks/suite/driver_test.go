//go:build unix

package suite

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A driver reads and writes one JSON object a line. The first line of its input is the settings, and each
// further one a request. It runs requests concurrently, and replies in any order. It never retries. When
// its input ends, it closes its client and exits with 0. All numbers are below 2^53.

type settings struct {
	Addresses []string `json:"addresses"`
	Token     string   `json:"token"`
	Zone      string   `json:"zone"`
	// Paths of PEM files. Without CA there is no TLS.
	CA   string `json:"ca"`
	Cert string `json:"cert"`
	Key  string `json:"key"`
	// DeadAfter is how many seconds a node may be silent. 0 stands for the client's default.
	DeadAfter float64 `json:"dead_after"`
}

// A request has one of these operations. Each may take the seconds in "timeout".
//
//	op        uses                     replies
//	put       key value                number: the revision
//	cas       key value number         the same, if the key has the revision "number"
//	get       key                      value, number: "" and 0 if it is absent
//	delete    key
//	add       key number               number: the sum
//	swap      key expect value         ok: a transaction found "expect", and wrote the value
//	list      key (a prefix)           value: all keys, joined by spaces
//	create    key (a group) number     it has created the request's group from that one. "number" is its replicas, unless 0
//	propose   value wait               value. A later answer is given up after "wait" seconds, unless that is 0
//	warm      value                    when the client uses its fastest transport. Until then it repeats that command
//	query     value                    value
//	lock      name key ttl wait        number: the token. "wait" is as above
//	trylock   name key ttl             the same, without waiting
//	interrupt key ttl wait             ok: it got the lock, and has released it. Else the language's own means, such as
//	                                   a context or a signal, has ended the asking after "wait" seconds
//	lost      name                     when the lock may be lost
//	unlock    name
//	events    name key (a topic) after at once. The stream includes marks of progress
//	watch     name key (a prefix) after the same
//	next      name                     kind ("event", "progress", or that of a change), key, value, position
//
// These are for the consumer in "key":
//
//	create-consumer value (a prefix)
//	consumers                          value: "NAME:EVENTS" of each, joined by spaces
//	oldest                             position: the first event of its backlog
//	skip, resume    after (an event's id)
//	delete-consumer
//	consume   name number ttl          at once. "number" limits the events of a batch, and "ttl" is the lease
//	                                   With "expect", the loop undoes: "undo" moves the position back, and "stuck" does not
//	batch     name after               value: the events' data, joined; key: previous; position: last. The sink's store is at "after"
//	ack       name after               ok: the process is still active. It acknowledges through "after", or else all
//	leave     name
//
// An error has its last event in "position".
type request struct {
	ID      int     `json:"id"`
	Op      string  `json:"op"`
	Group   string  `json:"group"`
	Name    string  `json:"name"`
	Key     string  `json:"key"`
	Value   string  `json:"value"`
	Expect  string  `json:"expect"`
	After   string  `json:"after"`
	Number  int64   `json:"number"`
	Timeout float64 `json:"timeout"`
	Wait    float64 `json:"wait"`
	TTL     float64 `json:"ttl"`
	// Idempotency is the idempotency key of a put, cas, delete, add, swap or propose; null for none.
	Idempotency *string `json:"idempotency"`
}

// A reply has the same names in lower case, and may leave out what is empty.
type reply struct {
	ID                         int
	Kind, Key, Value, Position string
	Number                     int64
	OK                         bool
	Duplicate                  bool // of an add or an error
	// An error, as in docs/reference/errors.md.
	Code, Happened, Message string
	Index                   int64
}

// A driver is a running process with one client.
type driver struct {
	t     testing.TB
	cmd   *exec.Cmd
	close func() error
	ended chan struct{}
	log   atomic.Pointer[string] // its standard error

	mu      sync.Mutex
	in      *json.Encoder
	last    int
	replies sync.Map // of chan reply, by id
}

func startDriver(t testing.TB, command []string, s settings) *driver {
	d := &driver{t: t, cmd: exec.Command(command[0], command[1:]...), ended: make(chan struct{})}
	d.cmd.Stderr = writer(func(b []byte) (int, error) {
		d.log.Store(new(*cmp.Or(d.log.Load(), new("")) + string(b)))
		return t.Output().Write(b)
	})
	in, err := d.cmd.StdinPipe()
	check(t, err)
	out, err := d.cmd.StdoutPipe()
	check(t, err)
	check(t, d.cmd.Start())
	go func() {
		defer close(d.ended)
		for lines := json.NewDecoder(out); ; {
			var r reply
			if lines.Decode(&r) != nil {
				return
			}
			if to, ok := d.replies.LoadAndDelete(r.ID); ok {
				to.(chan reply) <- r
			}
		}
	}()
	d.close = sync.OnceValue(func() error {
		defer time.AfterFunc(eventually.Patience, d.kill).Stop()
		in.Close()
		<-d.ended
		return d.cmd.Wait()
	})
	t.Cleanup(func() { d.kill(); _ = d.close() })
	d.in = json.NewEncoder(in)
	check(t, d.in.Encode(s))
	return d
}

func (d *driver) kill() { _ = d.cmd.Process.Kill() }

func (d *driver) hasLogged(text string) bool {
	log := d.log.Load()
	return log != nil && strings.Contains(*log, text)
}

// begin sends a request. The result waits for its reply.
func (d *driver) begin(r request) func() reply {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last++
	r.ID, r.Group, r.Timeout = d.last, cmp.Or(r.Group, "kv"), cmp.Or(r.Timeout, eventually.Patience.Seconds())
	answer := make(chan reply, 1)
	d.replies.Store(r.ID, answer)
	_ = d.in.Encode(r) // it fails if the driver has ended
	return func() reply {
		select {
		case a := <-answer:
			return a
		case <-d.ended:
		case <-time.After(eventually.Patience + 5*time.Second):
		}
		return reply{Code: "the driver has ended, or hangs", Happened: "maybe"}
	}
}

func (d *driver) do(r request) reply {
	d.t.Helper()
	return succeeded(d.t, d.begin(r)())
}

// fails expects an error. An empty code stands for any.
func (d *driver) fails(r request, code, happened string) reply {
	d.t.Helper()
	a := d.begin(r)()
	if a.ID == 0 || a.Code != cmp.Or(code, a.Code) || a.Happened != happened {
		d.t.Fatalf("%s: got %+v, want the error %q, happened: %s", r.Op, a, code, happened)
	}
	return a
}

// next returns the next element of a stream that is no mark of progress.
func (d *driver) next(name string) reply {
	d.t.Helper()
	for ctx := eventually.Context(d.t); ; check(d.t, ctx.Err()) {
		if a := d.do(request{Op: "next", Name: name}); a.Kind != "progress" {
			return a
		}
	}
}

func succeeded(t testing.TB, a reply) reply {
	t.Helper()
	if a.Code != "" {
		t.Fatalf("%s, happened: %s: %s", a.Code, a.Happened, a.Message)
	}
	return a
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %.200v, want %.200v", what, fmt.Sprint(got), fmt.Sprint(want))
	}
}
