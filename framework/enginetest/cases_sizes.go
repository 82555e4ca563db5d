package enginetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// commandBytesMax is the default size limit of a command.
const commandBytesMax = 1 << 20

// bigPut returns a command that has exactly the given size.
func bigPut(key string, size int) []byte {
	value := bytes.Repeat([]byte{'v'}, size)
	over := len(kv.Put(key, value, 0)) - size
	return kv.Put(key, value[:size-over], 0)
}

// caseCommandSizes: commands up to the size limit are executed, even many at once. A
// command with one byte more is refused. An empty command is executed, too: the machine
// answers it with an error.
func caseCommandSizes(c *cluster) {
	f := c.follower()
	f.crash() // after its restart, f must fetch all commands proposed below
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	for i, size := range []int{commandBytesMax, commandBytesMax - 1, commandBytesMax / 2} {
		data := bigPut(fmt.Sprintf("big%d", i), size)
		if len(data) != size {
			c.t.Fatalf("made %d bytes for %d", len(data), size)
		}
		c.write(data)
	}
	before := c.leader().g.Status().Number
	for _, data := range [][]byte{bigPut("over", commandBytesMax+1), bigPut("over", 5*commandBytesMax)} {
		if _, err := c.leader().g.Propose(ctx, service.Command{Data: data}); !errors.Is(err, engine.ErrTooLarge) || engine.HappenedOf(err) != engine.No {
			c.t.Errorf("a command of %d bytes: %v", len(data), err)
		}
	}
	if r := c.write(nil); r.Token.Number != before+1 || r.Err == "" {
		c.t.Errorf("an empty command after number %d: %+v", before, r)
	}
	cs := make([]service.Command, 30)
	for i := range cs {
		if i%3 != 0 {
			cs[i].Data = bigPut(fmt.Sprintf("many%d", i), commandBytesMax-i)
		}
	}
	c.proposeAll(cs)
	f.start()
	c.awaitCaughtUp()
	c.mustRead("over", "")
}

// proposeAll proposes commands in one call and checks that all are executed in order.
func (c *cluster) proposeAll(cs []service.Command) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	var wg sync.WaitGroup
	wg.Add(len(cs))
	numbers, errs := make([]uint64, len(cs)), make([]error, len(cs))
	c.leader().g.ProposeAsync(ctx, cs, func(i int, r service.Receipt, err error) {
		defer wg.Done()
		if numbers[i], errs[i] = r.Token.Number, err; err == nil {
			c.acknowledge(r.Token.Number, cs[i].Data)
		}
	})
	wg.Wait()
	for i := range cs {
		if errs[i] != nil {
			c.t.Fatalf("command %d of %d: %v", i+1, len(cs), errs[i])
		} else if i > 0 && numbers[i] != numbers[i-1]+1 {
			c.t.Fatalf(mark.Unsafe+"command %d of %d: number %d after %d", i+1, len(cs), numbers[i], numbers[i-1])
		}
	}
}

// caseManyAtOnce proposes 10,000 commands in one call: all are executed in order.
func caseManyAtOnce(c *cluster) {
	for range 3 {
		cs := make([]service.Command, 10_000)
		for i := range cs {
			cs[i].Data = kv.Put(fmt.Sprintf("m%d", i%50), fmt.Appendf(nil, "%d", i), 0)
		}
		c.proposeAll(cs)
	}
	c.mustRead("m49", "9999")
	c.awaitCaughtUp()
}

// caseSlowFollower: a follower with slow links must not delay the other replicas.
// Commands are acknowledged before that follower has received them.
func caseSlowFollower(c *cluster) {
	c.write(put(0))
	l, f := c.leader(), c.follower()
	term := l.g.EngineStatus().Term
	for _, o := range c.nodes {
		if o != f {
			f.faults.Delay(o.id, 2*time.Second, 0)
			o.faults.Delay(f.id, 2*time.Second, 0)
		}
	}
	behind := 0
	for i := range 50 {
		c.write(put(i))
		if commit := l.g.EngineStatus().Commit; f.g.EngineStatus().Last < commit {
			behind++
		}
	}
	if behind == 0 {
		c.t.Error("no write was acknowledged before the slow follower had it")
	}
	c.mustRead("key49", "value49")
	c.sleep(10 * time.Second)
	if s := l.g.EngineStatus(); s.Role != engine.RoleLeader || s.Term != term {
		c.t.Errorf("a slow follower unseated %s: it is %s in term %d, but led in term %d", l.id, s.Role, s.Term, term)
	}
	c.write(put(50))
	for _, n := range c.nodes {
		n.faults.Clear()
	}
	c.awaitCaughtUp()
}
