//go:build unix

package suite

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/certs"
)

type goDriver struct {
	*client.Client
	named sync.Map // locks and streams
}

func driveGo() error {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var s settings
	if err := in.Decode(&s); err != nil {
		return err
	}
	cfg := client.Config{Addresses: s.Addresses, Token: s.Token, Zone: s.Zone, DeadAfter: seconds(s.DeadAfter)}
	if s.CA != "" {
		source, err := certs.Load(certs.Files{CA: s.CA, Cert: s.Cert, Key: s.Key}, slog.Default())
		if err != nil {
			return err
		}
		cfg.TLS, cfg.ReloadTLS = source.ReloadingClient()
	}
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	d := &goDriver{Client: c}
	var printing sync.Mutex
	for {
		var r request
		if in.Decode(&r) != nil {
			return c.Close()
		}
		go func() {
			a, err := d.serve(r)
			if e, ok := errors.AsType[*client.Error](err); ok {
				a = reply{Code: e.Code, Happened: e.Happened.String(), Message: e.Message, Index: int64(e.Index), Duplicate: e.Duplicate, Position: e.LastEvent}
			} else if err != nil {
				panic(err)
			}
			a.ID = r.ID
			printing.Lock()
			defer printing.Unlock()
			_ = out.Encode(a)
		}()
	}
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func (d *goDriver) serve(r request) (reply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), seconds(cmp.Or(r.Wait, r.Timeout)))
	defer cancel()
	g, value := d.Group(r.Group), []byte(r.Value)
	k, propose := g.KV(), g.Propose
	if key := r.Idempotency; key != nil {
		k, propose = k.WithIdempotencyKey(*key), g.WithIdempotencyKey(*key).Propose
	}
	named, _ := d.named.Load(r.Name)
	switch r.Op {
	case "put":
		w, err := k.Put(ctx, r.Key, value, 0)
		return reply{Number: int64(w.Revision)}, err
	case "cas":
		w, err := k.CAS(ctx, r.Key, uint64(r.Number), value, 0)
		return reply{Number: int64(w.Revision)}, err
	case "get":
		item, _, _, err := k.Get(ctx, r.Key, client.ReadOptions{})
		return reply{Value: string(item.Value), Number: int64(item.Revision)}, err
	case "delete":
		_, err := k.Delete(ctx, r.Key)
		return reply{}, err
	case "add":
		w, err := k.Add(ctx, r.Key, r.Number)
		return reply{Number: w.Number, Duplicate: w.Duplicate}, err
	case "swap":
		o, _, err := k.Txn(ctx, kv.Txn{If: []kv.Guard{kv.ValueIs(r.Key, []byte(r.Expect))}, Then: [][]byte{kv.Put(r.Key, value, 0)}})
		return reply{OK: o.OK}, err
	case "list":
		var keys []string
		for l := (kv.List{Prefix: r.Key}); ; {
			items, more, err := k.List(ctx, l, client.ReadOptions{})
			for _, item := range items {
				keys, l.After = append(keys, item.Key), item.Key
			}
			if !more {
				return reply{Value: strings.Join(keys, " ")}, err
			}
		}
	case "create":
		_, err := d.CreateGroupFrom(ctx, r.Key, &pb.GroupSpec{Name: r.Group, Replicas: r.Number})
		return reply{}, err
	case "propose":
		res, err := propose(ctx, value)
		return reply{Value: string(res.Value)}, err
	case "query":
		a, err := g.Query(ctx, value, client.ReadOptions{})
		return reply{Value: string(a.Value)}, err
	case "lock", "trylock":
		acquire := k.Lock
		if r.Op == "trylock" {
			acquire = k.TryLock
		}
		l, err := acquire(ctx, r.Key, client.LockOptions{Timeout: seconds(r.TTL)})
		if err != nil {
			return reply{}, err
		}
		l.Context() // from now on it watches the key, as the other clients do
		d.named.Store(r.Name, l)
		return reply{Number: int64(l.Token())}, nil
	case "interrupt":
		l, err := k.Lock(ctx, r.Key, client.LockOptions{Timeout: seconds(r.TTL)})
		if err == nil {
			return reply{OK: true}, l.Unlock(context.Background())
		} else if ctx.Err() == nil {
			return reply{}, err
		}
	case "warm":
	case "lost":
		<-named.(*client.Lock).Context().Done()
	case "unlock":
		return reply{}, named.(*client.Lock).Unlock(ctx)
	case "events":
		d.named.Store(r.Name, pull(g.Events(context.Background(), r.Key, client.EventOptions{After: r.After, Progress: true}), func(e client.TopicEvent) reply {
			if e.Progress {
				return reply{Kind: "progress", Position: e.Position}
			}
			return reply{Kind: "event", Key: e.Topic, Value: string(e.Data), Position: e.Position}
		}))
	case "watch":
		d.named.Store(r.Name, pull(k.WatchPrefix(context.Background(), r.Key, client.WatchOptions{From: r.After}), func(c kv.Change) reply {
			return reply{Kind: c.Kind.String(), Key: c.Item.Key, Value: string(c.Item.Value), Position: c.Position.String()}
		}))
	case "next":
		return named.(func() (reply, error))()
	default:
		return d.serveConsumer(ctx, g, r)
	}
	return reply{}, nil
}

type goSink struct {
	stored string
	batch  *client.Batch
	next   func() (*client.Batch, error, bool)
	leave  func()
}

func (d *goDriver) serveConsumer(ctx context.Context, g *client.Group, r request) (a reply, err error) {
	named, _ := d.named.LoadOrStore(r.Name, new(goSink))
	switch s, _ := named.(*goSink); r.Op {
	case "create-consumer":
		err = g.CreateConsumer(ctx, client.ConsumerSpec{Name: r.Key, Topic: r.Value, Prefix: true})
	case "consumers":
		var list []*pb.Consumer
		list, err = g.Consumers(ctx)
		for _, c := range list {
			a.Value = strings.TrimSpace(fmt.Sprintf("%s %s:%d", a.Value, c.Name, c.Events))
		}
	case "oldest":
		var list []*pb.Consumer
		list, err = g.Consumers(ctx)
		for _, c := range list {
			if c.Name == r.Key {
				a.Position = c.Oldest
			}
		}
	case "skip":
		err = g.SkipEvents(ctx, r.Key, r.After)
	case "resume":
		err = g.ResumeConsumer(ctx, r.Key, r.After)
	case "delete-consumer":
		err = g.DeleteConsumer(ctx, r.Key)
	case "consume":
		o := client.ConsumeOptions{
			MaxEvents: int(r.Number), Lease: seconds(r.TTL), Position: func(context.Context) (string, error) { return s.stored, nil },
		}
		if r.Expect != "" {
			o.Undo = func(_ context.Context, previous, last string) error {
				if r.Expect == "undo" && s.stored == previous {
					s.stored = last
				}
				return nil
			}
		}
		s.next, s.leave = iter.Pull2(g.Consume(context.Background(), r.Key, o))
	case "batch":
		s.stored = r.After
		s.batch, err, _ = s.next()
		if err != nil {
			break
		}
		a.Key, a.Position = s.batch.Previous, s.batch.Last
		for _, e := range s.batch.Events {
			a.Value += string(e.Data)
		}
	case "ack":
		err = s.batch.AckThrough(ctx, cmp.Or(r.After, s.batch.Last))
		a.OK = s.batch.Context().Err() == nil
	case "leave":
		s.leave()
	}
	return a, err
}

func pull[T any](stream iter.Seq2[T, error], convert func(T) reply) func() (reply, error) {
	next, _ := iter.Pull2(stream) // it ends with the process
	return func() (reply, error) {
		v, err, _ := next()
		return convert(v), err
	}
}
