package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// A subscriber follows the key "k" of a group, in one of the ways below.
type subscriber struct {
	addr  string          // of the followed node
	node  *framework.Node // the same, as a program has it from diarchy.Node.Framework
	dial  dialFunc
	web   *http.Client
	group string
	// seen and position are where the subscriber continues. It has the history in seen only if
	// it was away; otherwise it must learn the history by itself.
	seen     service.Token
	position string
	saw      func(data []byte) // reports a value of the key, or a command that writes one
	read     func()            // reads the key through a healthy node, and reports its value
}

type followKind int

const (
	watches followKind = iota
	tails
	rereads // gets the newest state, whatever its history
	waits
)

// ways are the rows of the table in docs/reference/http-api.md. "retries" is set for the Go client and the
// command line.
var ways = []struct {
	name    string
	kind    followKind
	retries bool
	follow  func(*subscriber, context.Context) error
}{
	{"watch by CLI", watches, true, (*subscriber).watchCLI},
	{"watch by HTTP", watches, false, (*subscriber).watchHTTP},
	{"watch by client", watches, true, (*subscriber).watchClient},
	{"tail by CLI", tails, true, (*subscriber).tailCLI},
	{"tail by HTTP", tails, false, (*subscriber).tailHTTP},
	{"tail by client", tails, true, (*subscriber).tailClient},
	{"tail by node", tails, false, (*subscriber).tailNode},
	{"blocking query by CLI", rereads, true, (*subscriber).blockCLI},
	{"blocking query by HTTP", rereads, false, func(s *subscriber, ctx context.Context) error { return s.blockHTTP(ctx, false) }},
	{"blocking query by HTTP with history", waits, false, func(s *subscriber, ctx context.Context) error { return s.blockHTTP(ctx, true) }},
	{"blocking query by client", rereads, true, (*subscriber).blockClient},
	{"wait by HTTP", waits, false, (*subscriber).waitHTTP},
	{"wait by client", waits, true, (*subscriber).waitClient},
	{"wait by node", waits, false, (*subscriber).waitNode},
}

func (s *subscriber) watchCLI(ctx context.Context) error {
	return s.cli(ctx, "kv", "watch", "k", "--group", s.group, "--from", s.position)
}

func (s *subscriber) tailCLI(ctx context.Context) error {
	args := []string{"group", "tail", s.group, "--from", fmt.Sprint(s.seen.Number + 1)}
	if s.seen.History != (engine.UUID{}) {
		args = append(args, "--history", s.seen.History.String())
	}
	return s.cli(ctx, args...)
}

func (s *subscriber) blockCLI(ctx context.Context) error {
	return s.cli(ctx, "kv", "get", "k", "--watch", "--group", s.group)
}

// Write takes the output of a command.
func (s *subscriber) Write(b []byte) (int, error) { s.saw(b); return len(b), nil }

func (s *subscriber) cli(ctx context.Context, args ...string) error {
	root := newRoot(stdio{in: strings.NewReader(""), out: s, err: io.Discard})
	root.SetArgs(append(args, "--addr", s.addr))
	root.SetOut(s)
	root.SetErr(io.Discard)
	return root.ExecuteContext(context.WithValue(ctx, dialKey{}, s.dial))
}

func (s *subscriber) watchHTTP(ctx context.Context) error {
	return s.lines(ctx, "/kv?watch&prefix=k&from="+s.position, engine.UUID{})
}

func (s *subscriber) tailHTTP(ctx context.Context) error {
	return s.lines(ctx, fmt.Sprint("/tail?from=", s.seen.Number+1), s.seen.History)
}

func (s *subscriber) lines(ctx context.Context, path string, history engine.UUID) error {
	resp, err := s.get(ctx, path, history)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	for lines := json.NewDecoder(bufio.NewReader(resp.Body)); ; {
		var line struct {
			Value, Data []byte
			History     engine.UUID
			Error       *struct{ Code, Message string }
		}
		switch err := lines.Decode(&line); {
		case err != nil:
			return err
		case line.Error != nil:
			return &client.Error{Code: line.Error.Code, Message: line.Error.Message}
		case line.Data != nil && line.History == engine.UUID{}:
			return errors.New("a command has no history")
		}
		s.saw(append(line.Value, line.Data...))
	}
}

func (s *subscriber) blockHTTP(ctx context.Context, withHistory bool) error {
	for seen := s.seen; ; {
		if !withHistory {
			seen.History = engine.UUID{}
		}
		resp, err := s.get(ctx, fmt.Sprintf("/kv/k?index=%d&wait=10m", seen.Number), seen.History)
		if code := client.CodeOf(err); code == pb.CodeMachineDown || code == pb.CodeNotFound {
			continue // the read has met the restore itself, or the new group before its first write
		} else if err != nil {
			return err
		}
		value, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil {
			return err
		}
		s.saw(value)
		seen.Number, _ = strconv.ParseUint(resp.Header.Get("Diarchy-Index"), 10, 64)
		seen.History, _ = engine.ParseUUID(resp.Header.Get("Diarchy-History"))
	}
}

func (s *subscriber) get(ctx context.Context, path string, history engine.UUID) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+s.addr+"/v1/groups/"+s.group+path, nil)
	if err != nil {
		return nil, err
	}
	if history != (engine.UUID{}) {
		req.Header.Set("Diarchy-History", history.String())
	}
	resp, err := s.web.Do(req)
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	var body struct{ Code, Message string }
	_ = json.NewDecoder(resp.Body).Decode(&body)
	return nil, &client.Error{Code: body.Code, Message: body.Message}
}

// waitHTTP calls WaitIndex with the JSON protocol.
func (s *subscriber) waitHTTP(ctx context.Context) error {
	rpc := pb.NewDiarchyClient(s.web, "http://"+s.addr, connect.WithProtoJSON())
	for req := (&pb.WaitIndexRequest{Group: s.group, After: s.seen.Number, History: s.seen.History[:], TimeoutMs: 600_000}); ; s.read() {
		res, err := rpc.WaitIndex(ctx, req)
		var failed *connect.Error
		if errors.As(err, &failed) && len(failed.Details()) > 0 {
			detail, _ := failed.Details()[0].Value()
			return &client.Error{Code: detail.(*pb.Error).Code, Message: failed.Message()}
		} else if err != nil {
			return err
		}
		req.After, req.History = res.Number, res.History
	}
}

func (s *subscriber) withClient(f func(*client.Group) error) error {
	c, err := client.New(client.Config{Addresses: []string{s.addr}, Dial: s.dial})
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c.Group(s.group))
}

// drainSeq reports what an iterator yields, until its error.
func drainSeq[T any](s *subscriber, seq iter.Seq2[T, error], data func(T) []byte) error {
	for v, err := range seq {
		if err != nil {
			return err
		}
		s.saw(data(v))
	}
	return errors.New("the iterator has ended without an error")
}

func (s *subscriber) watchClient(ctx context.Context) error {
	return s.withClient(func(g *client.Group) error {
		return drainSeq(s, g.KV().WatchPrefix(ctx, "k", client.WatchOptions{From: s.position}), func(c kv.Change) []byte { return c.Item.Value })
	})
}

func (s *subscriber) tailClient(ctx context.Context) error {
	return s.withClient(func(g *client.Group) error {
		return drainSeq(s, g.TailFrom(ctx, client.Token{History: s.seen.History, Number: s.seen.Number + 1}), func(e client.Entry) []byte { return e.Data })
	})
}

func (s *subscriber) blockClient(ctx context.Context) error {
	return s.withClient(func(g *client.Group) error {
		return drainSeq(s, g.KV().Watch(ctx, "k"), func(e client.Event) []byte { return e.Item.Value })
	})
}

func (s *subscriber) waitClient(ctx context.Context) error {
	return s.withClient(func(g *client.Group) (err error) {
		for seen := (client.Token{History: s.seen.History, Number: s.seen.Number}); ; s.read() {
			if seen, err = g.WaitAfter(ctx, seen); err != nil {
				return err
			}
		}
	})
}

func (s *subscriber) tailNode(ctx context.Context) error {
	from := service.Token{History: s.seen.History, Number: s.seen.Number + 1}
	return s.node.TailFrom(ctx, s.group, from, func(e service.TailEntry) error { s.saw(e.Data); return nil })
}

func (s *subscriber) waitNode(ctx context.Context) (err error) {
	for seen := s.seen; ctx.Err() == nil; s.read() {
		if seen, err = s.node.WaitAfter(ctx, s.group, seen); err != nil {
			return err
		}
	}
	return ctx.Err()
}
