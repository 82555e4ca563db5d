//go:build unix

package suite

import (
	"bytes"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// longLease outlasts a test, so only a release ends the turn.
const longLease = 3600

// mail is a request about the consumer of that name.
func mail(op, after string) request {
	return request{Op: op, Group: "desk", Name: "loop", Key: "mail", Value: "paid/", After: after}
}

func (d *driver) createMail() {
	d.t.Helper()
	d.do(mail("create-consumer", ""))
	d.t.Cleanup(func() { d.do(mail("delete-consumer", "")) })
}

// emit emits an event for each letter.
func (d *driver) emit(letters string) {
	d.t.Helper()
	for _, letter := range letters {
		d.do(toDesk("emit paid/x " + string(letter)))
	}
}

func (d *driver) consume(maxEvents int64, lease float64) {
	r := mail("consume", "")
	r.Number, r.TTL = maxEvents, lease
	d.do(r)
}

func (d *driver) batch(stored, want string) reply {
	d.t.Helper()
	a := d.do(mail("batch", stored))
	equal(d.t, mark.Unsafe+"the batch", strings.ReplaceAll(a.Value, `"`, ""), want)
	return a
}

func consumer(t *testing.T, c *cluster) {
	d := c.connect(t)
	d.consume(2, longLease)
	d.fails(mail("batch", ""), "no_such_consumer", "no")
	d.createMail()
	d.do(toDesk("emit sent x"))
	d.emit("a")
	d.consume(2, longLease)
	a := d.batch("", "a").Position
	d.do(mail("ack", ""))
	d.emit("Abcdef")
	partial := d.do(mail("oldest", "")).Position
	d.batch("", "Ab")
	d.do(mail("ack", partial))
	stored := d.batch("", "bc").Position
	next := d.batch(stored, "de")
	equal(t, "the previous position", next.Key, stored)
	equal(t, "the backlog", d.do(mail("consumers", "")).Value, "mail:3")

	c.killLeader(t, "desk")
	equal(t, "the turn has outlasted the leader", d.do(mail("ack", "")).OK, true)
	last := d.batch(next.Position, "f").Position
	d.do(mail("skip", last))
	waiting := d.begin(mail("batch", next.Position))
	d.emit("g")
	equal(t, mark.Unsafe+"the batch after a skip", succeeded(t, waiting()).Value, `"g"`)
	d.do(mail("leave", ""))
	d.fails(mail("ack", ""), "invalid", "no")

	d.consume(2, longLease)
	equal(t, "the last event that is gone", d.fails(mail("batch", a), "compacted", "no").Position, last)
}

// consumerIsolatesAFailingEvent has a sink that commits whole batches, and fails at "X". It expects no exact sizes,
// because an election starts the halving again.
func consumerIsolatesAFailingEvent(t *testing.T, c *cluster) {
	for _, exits := range []bool{false, true} {
		t.Run(fmt.Sprint("exits=", exits), func(t *testing.T) {
			admin, d := c.connect(t), c.connect(t)
			admin.createMail()
			admin.emit("abXcdefghij")
			d.consume(4, longLease)
			var position, stored string
			failures, largest := 0, 0
			for !strings.HasSuffix(stored, "j") {
				batch := d.do(mail("batch", position))
				letters := strings.ReplaceAll(batch.Value, `"`, "")
				if !strings.Contains(letters, "X") {
					position, stored = batch.Position, stored+letters
					d.do(mail("ack", ""))
					largest = max(largest, len(letters))
					continue
				}
				if failures++; failures > 10 {
					t.Fatalf("the batch still has %s", letters)
				}
				if exits {
					d.do(mail("leave", ""))
					check(t, d.close())
					d = c.connect(t)
					d.consume(4, longLease)
				}
				if letters == "X" {
					equal(t, "the oldest event", d.do(mail("oldest", "")).Position, batch.Position)
					d.do(mail("skip", batch.Position))
				}
			}
			equal(t, mark.Unsafe+"the stored events", stored, "abcdefghij")
			equal(t, "the largest batch after the skip", largest, 4)
			equal(t, "the oldest event of an empty backlog", d.do(mail("oldest", "")).Position, "")
		})
	}
}

func consumerTakeover(t *testing.T, c *cluster) {
	first, second := c.connect(t), c.connect(t)
	second.createMail()
	second.emit("ab")
	first.consume(1, 1)
	first.batch("", "a")
	check(t, first.cmd.Process.Signal(syscall.SIGSTOP))
	second.consume(1, longLease)
	stored := second.batch("", "a").Position
	check(t, first.cmd.Process.Signal(syscall.SIGCONT))
	equal(t, "the replaced process is active", first.do(mail("ack", "")).OK, false)
	equal(t, mark.Unsafe+"the backlog after its acknowledgement", second.do(mail("consumers", "")).Value, "mail:2")
	second.do(mail("leave", ""))
	first.batch(stored, "b")
	check(t, first.close()) // its renewals must not keep it running
}

// saveDesk takes a backup of the group "desk", which can be restored several times.
func (c *cluster) saveDesk(t *testing.T) (restore func()) {
	desk := c.witness.Group("desk")
	var backup bytes.Buffer
	_, err := desk.SaveSnapshot(eventually.Context(t), &backup)
	check(t, err)
	return func() {
		eventually.True(t, "a restore with a known outcome", func() bool { // the client does not retry one after a change of leader
			_, err = desk.RestoreSnapshot(eventually.Context(t), bytes.NewReader(backup.Bytes()))
			return err == nil || client.HappenedOf(err) != client.Maybe
		})
		check(t, err)
	}
}

func consumerAfterRestore(t *testing.T, c *cluster) {
	d := c.connect(t)
	d.createMail()
	d.emit("a")
	restore := c.saveDesk(t)
	d.emit("b")
	d.consume(1, longLease)
	survived := d.batch("", "a").Position
	lost := d.batch(survived, "b").Position
	restore()
	equal(t, mark.Unsafe+"the last event", d.fails(mail("batch", lost), "consumer_rewound", "no").Position, survived)
	d.fails(mail("resume", lost), "consumer_rewound", "no")
	d.do(mail("resume", survived))
	d.emit("c")
	d.consume(1, longLease)
	d.fails(mail("batch", lost), "consumer_rewound", "no")
	d.consume(1, longLease)
	d.batch(survived, "c")
}

// consumeWithUndo starts a loop whose undo behaves as how says.
func (d *driver) consumeWithUndo(how string) {
	r := mail("consume", "")
	r.Number, r.TTL, r.Expect = 1, longLease, how
	d.do(r)
}

func consumerUndoes(t *testing.T, c *cluster) {
	slow, fast := c.connect(t), c.connect(t)
	fast.createMail()
	fast.emit("a")
	restore := c.saveDesk(t)
	fast.emit("b")
	slow.consumeWithUndo("undo")
	survived := slow.batch("", "a").Position
	lost := slow.batch(survived, "b").Position
	restore()
	equal(t, "the process is active after a restore", slow.do(mail("ack", "")).OK, false)
	fast.consumeWithUndo("stuck")
	fast.fails(mail("batch", lost), "consumer_rewound", "no")

	fast.emit("cd")
	fast.consumeWithUndo("undo")
	next := fast.batch(lost, "c")
	equal(t, mark.Unsafe+"the position after the undo", next.Key, survived)
	fast.do(mail("leave", ""))
	slow.batch(next.Position, "d") // its earlier error must not undo "c"
}

func consumerAfterCorrectedRestore(t *testing.T, c *cluster) {
	d, desk := c.connect(t), c.witness.Group("desk")
	d.createMail()
	d.emit("a")
	restoreEarly := c.saveDesk(t)
	d.emit("b")
	d.consumeWithUndo("undo")
	gone := d.batch(d.batch("", "a").Position, "b").Position
	d.do(mail("ack", ""))
	restoreLate := c.saveDesk(t)
	restoreEarly()
	d.emit("c")
	stored := d.batch(gone, "c").Position
	restoreLate()
	equal(t, "the last event that is gone", d.fails(mail("batch", stored), "compacted", "no").Position, gone)
	restoreLate()
	d.consumeWithUndo("undo")
	d.fails(mail("batch", stored), "compacted", "no")
	d.emit("d") // the rebuilt sink has its effect
	list, err := desk.Consumers(eventually.Context(t))
	check(t, err)
	equal(t, mark.Unsafe+"the consumer waits for the rebuild", list[0].Rewound && list[0].NeedsRebuild, true)

	d.do(mail("resume", ""))
	d.emit("e")
	d.consumeWithUndo("undo")
	d.batch(list[0].Newest, "e")
}

// onlyConsumes takes a client whose token has only the right to consume.
func onlyConsumes(admin, d *driver) {
	admin.createMail()
	admin.emit("a")
	d.consume(1, longLease)
	last := d.batch("", "a").Position
	for _, op := range []string{"propose", "query", "consumers", "create-consumer", "skip", "delete-consumer"} {
		d.fails(mail(op, last), "denied", "no")
	}
	for _, op := range []string{"ack", "leave", "resume"} {
		d.do(mail(op, ""))
	}
	equal(d.t, "the backlog", admin.do(mail("consumers", "")).Value, "mail:0")
}
