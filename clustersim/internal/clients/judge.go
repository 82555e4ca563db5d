package clients

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm/kv"
)

// The names of the checks.
const (
	checkLinearizable = "linearizable"
	checkRead         = "a read is true"
	checkToken        = "a read includes its token"
	checkOnce         = "exactly once"
	checkOrder        = "an ordered session keeps its order"
	checkDenied       = "what did not happen never shows"
	checkError        = "an error is true"
	checkDeadline     = "an operation ends at its deadline"
	checkEnds         = "every operation ends"
	checkTail         = "a tail misses nothing"
	checkWatch        = "a watch misses nothing"
	checkWait         = "a wait ends for a later command"
	checkReaches      = "every follower reaches the end"
)

// counted are the errors that clients should meet in some runs.
var counted = []string{
	pb.CodeBusy, pb.CodeCompacted, pb.CodeDeadline, pb.CodeNoQuorum, pb.CodeNoRoom, pb.CodeNoSuchGroup, pb.CodeOtherHistory,
	pb.CodeOutcomeUnknown, pb.CodeOverQuota, pb.CodeSessionExpired, pb.CodeUnavailable, pb.CodeKeyReused, pb.CodeTooManyKeys,
}

// impossible are the errors for which the clients give no reason.
var impossible = []string{pb.CodeInvalid, pb.CodeTooLarge, pb.CodeDenied, pb.CodeUnauthenticated, pb.CodeUnsupported, pb.CodeMachineHalted}

const (
	countError     = "a client gets the error "
	countDuplicate = "a retry is recognised"
	countLate      = "a command without an answer has happened"
)

// Counters returns the names of this package's counters.
func Counters() []string {
	names := []string{countDuplicate, countLate, countStranger, countCrowded, countReplaced, countOlder, countGranted, countLockLost, countAnswered, countRetried,
		countGivenUp, countTooLate, countRejected, countCaughtUp, countRepeated, countInherited, countFreed, countExpired}
	for _, code := range counted {
		names = append(names, countError+code)
	}
	return names
}

// judge compares what clients are told with the ledger.
//
// It need not search for an order that explains the answers, because the ledger has the order. The
// operations are linearizable if each answer is right at its place in that order, and if that place
// is not before the place of an operation that had ended when this one began.
type judge struct {
	w       *world.World
	l       *ledger.Ledger
	serials atomic.Int64

	mu sync.Mutex
	model
	open   map[*call]bool
	floors floors // replaced, never changed
}

// floors has the latest place of the operations that have ended, for each incarnation of a group.
type floors map[engine.GroupIdentity]floor

type floor struct {
	client.Token
	time int64
}

// call is an operation that has begun.
type call struct {
	host, group, what string
	began             time.Duration
	deadline          time.Time
	floors            floors // when it began
}

func (c *call) String() string {
	return fmt.Sprintf("%s: %s of %s, begun at %.6f s,", c.group, c.what, c.host, c.began.Seconds())
}

func newJudge(w *world.World) *judge {
	return &judge{w: w, l: w.Ledger, model: model{map[string]*write{}, map[*ledger.Entry]state{}}, open: map[*call]bool{}, floors: floors{}}
}

func (j *judge) begin(ctx context.Context, u *user, what string) *call {
	j.mu.Lock()
	defer j.mu.Unlock()
	c := &call{host: u.host, group: u.group.Name(), what: what, began: j.w.Trace.Now(), floors: j.floors}
	c.deadline, _ = ctx.Deadline()
	j.open[c] = true
	return c
}

func (j *judge) beginWrite(ctx context.Context, u *user, w *write) *call {
	c := j.begin(ctx, u, w.String())
	j.mu.Lock()
	defer j.mu.Unlock()
	w.call, j.writes[string(w.command())] = c, w
	w.attempts++
	return c
}

func (j *judge) fail(c *call, check, format string, args ...any) {
	j.w.Fail(check, "%s %s", c, fmt.Sprintf(format, args...))
}

// ended puts a call into the trace. The caller holds mu.
func (j *judge) ended(c *call, format string, args ...any) {
	delete(j.open, c)
	j.w.Trace.Printf(trace.History, c.host, "%s: %s, since %.6f: %s", c.group, c.what, c.began.Seconds(), fmt.Sprintf(format, args...))
	if late := time.Since(c.deadline); !c.deadline.IsZero() && late > time.Second {
		j.fail(c, checkDeadline, "has ended %s after its deadline", late)
	}
}

// unanswered returns the newest call in a group that has not ended.
func (j *judge) unanswered(group string) (newest *call) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for c := range j.open {
		if c.group == group && (newest == nil || c.began > newest.began) {
			newest = c
		}
	}
	return newest
}

// written judges the end of a write.
func (j *judge) written(c *call, w *write, res client.Result, err error) kv.Outcome {
	if err != nil {
		j.failed(c, client.Token{}, err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if err != nil && client.HappenedOf(err) == client.No {
		w.denied = err
	}
	if executed := j.executions(w); err != nil {
		if client.HappenedOf(err) == client.Yes && !executed {
			j.fail(c, checkError, "was told that it has happened, but no machine has executed it: %v", err)
		} else if executed {
			j.w.Count(countLate)
		}
		return kv.Outcome{}
	}
	if res.Duplicate {
		j.w.Count(countDuplicate)
	}
	got, _ := kv.DecodeOutcome(res.Value)
	j.ended(c, "%s, ok %v, revision %d, sum %d", text(res.Token), got.OK, got.Revision, got.Number)
	e := j.l.At(res.Token.History, res.Token.Number)
	if e == nil || e.Number != res.Token.Number || !bytes.Equal(e.Command, w.command()) {
		j.fail(c, checkLinearizable, "was acknowledged as %s, but no machine has executed it there", text(res.Token))
		return got
	}
	j.l.Acknowledge(res.Token.History, e.Number)
	if _, want := j.stateAt(e.Parent).execute(w, e); !reflect.DeepEqual(got, want) {
		j.fail(c, checkLinearizable, "got %+v, but the answer to %s is %+v", got, e, want)
	}
	if f := c.floors[j.l.Identity(res.Token.History)]; e.Number <= f.Number {
		j.fail(c, checkLinearizable, "became %s, but an earlier operation had seen %s", text(res.Token), text(f.Token))
	}
	j.raise(c, floor{res.Token, e.Time})
	return got
}

// raise notes the place of a linearizable operation that has ended. The caller holds mu.
func (j *judge) raise(c *call, to floor) {
	group := j.l.Identity(to.History)
	if before := c.floors[group]; to.time < before.time && to.History == before.History { // a restore may set the time back
		j.fail(c, ledger.Time, "has a time %d ns before that of an earlier operation", before.time-to.time)
	}
	f := j.floors[group]
	switch {
	case to.History == f.History:
		f.time, f.Number = max(f.time, to.time), max(f.Number, to.Number)
	case to.Number > f.Number:
		f = to
	}
	j.floors = maps.Clone(j.floors)
	j.floors[group] = f
}

// executions checks where a write was executed, and reports whether it was. The caller holds mu.
func (j *judge) executions(w *write) bool {
	all := j.l.Executions(w.command())
	if w.order != nil {
		j.keyExecutions(w)
		return len(all) > 0
	}
	for _, e := range all {
		if w.denied != nil {
			j.fail(w.call, checkDenied, "was executed as %s, but was told that it did not happen: %s: %v", e, client.CodeOf(w.denied), w.denied)
		}
		if i := slices.IndexFunc(all, e.Follows); i >= 0 {
			j.fail(w.call, checkOnce, "was executed as %s and as %s", all[i], e)
		}
		if w.after != nil && !slices.ContainsFunc(j.l.Executions(w.after.command()), e.Follows) {
			j.fail(w.call, checkOrder, "was executed as %s, without %s before it", e, w.after)
		}
	}
	return len(all) > 0
}

func (j *judge) allExecutions() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, w := range j.writes {
		j.executions(w)
	}
}

// read judges the answer to a read. The item may be newer than the answer's token.
func (j *judge) read(c *call, key string, o client.ReadOptions, item kv.Item, a client.Answer) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ended(c, "%s, %s", text(a.Token), itemText(item))
	check, least := checkToken, o.After
	if o.Consistency == client.Linearizable {
		check, least = checkLinearizable, c.floors[j.l.Identity(a.Token.History)].Token
	}
	if a.Token.Number < least.Number || o.After != (client.Token{}) && a.Token.History != o.After.History {
		j.fail(c, check, "was answered from %s, but must include %s", text(a.Token), text(least))
		return
	}
	path := j.l.From(a.Token.History, a.Token.Number)
	i := slices.IndexFunc(path, func(e *ledger.Entry) bool { return same(j.stateAt(e)[key], item) })
	switch {
	case i < 0:
		j.fail(c, checkRead, "got %s, which the key has not had since %s", itemText(item), text(a.Token))
	case a.Time.IsZero(): // an event of a watch
	case a.Time.UnixNano() < path[0].Time && !j.l.WasSetBack(path[0]):
		j.fail(c, ledger.Time, "has a time before that of %s", path[0])
	case o.Consistency == client.Linearizable:
		j.raise(c, floor{client.Token{History: a.Token.History, Number: max(a.Token.Number, path[i].Number)}, a.Time.UnixNano()})
	}
}

// failed judges the error of a call that has sent the given token.
func (j *judge) failed(c *call, sent client.Token, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	code := client.CodeOf(err)
	j.ended(c, "%s, happened: %s: %v", code, client.HappenedOf(err), err)
	if slices.Contains(counted, code) {
		j.w.Count(countError + code)
	}
	switch {
	case code == pb.CodeMachineHalted && j.l.HasGarbledSeveral(c.group): // a call from among the faults can last until the dispute
	case slices.Contains(impossible, code), code == pb.CodeNoRoom && !j.w.WasShort() && !j.l.Expected(c.group, ledger.LimitBacklog):
		j.fail(c, checkError, "got %s without a reason: %v", code, err)
	case errors.Is(err, client.ErrNoSuchGroup) && j.surelyExists(c):
		j.fail(c, checkError, "got %s, but nobody has destroyed the group: %v", code, err)
	case errors.Is(err, client.ErrOtherHistory) && j.surelyLasts(c.group, sent.History):
		j.fail(c, checkError, "got %s, but %s is of the newest history: %v", code, text(sent), err)
	}
}

// surelyExists reports whether a group had served before a call, and cannot have vanished.
func (j *judge) surelyExists(c *call) bool {
	served := false
	for group := range c.floors {
		served = served || group.Name == c.group
	}
	return served && !j.l.Expected(c.group, ledger.Destroy) && !j.l.Expected("system", ledger.Recover)
}

// surelyLasts reports whether a history has served, and no later one has begun. After a recovery
// that is unknown, because the replicas that were left behind may go on.
func (j *judge) surelyLasts(group string, id ledger.ID) bool {
	all := j.l.Histories(group)
	return len(all) > 0 && all[len(all)-1] == id && j.l.Acknowledged(id) > 0 &&
		!j.l.Expected(group, ledger.Recover) && !j.l.Expected("system", ledger.Recover)
}
