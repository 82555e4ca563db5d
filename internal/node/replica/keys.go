package replica

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/machine/outcome"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// This file connects the table of idempotency keys (package keys) with the path of a write.

// checkKey is the leader's check of a command with a key, before the log.
func (p *proposer) checkKey(k service.IdempotencyKey) error {
	if err := k.Validate(); err != nil {
		return err
	}
	if !p.allRead(level.IdempotencyKeys) {
		return engine.ErrUnsupported.Because("an idempotency key needs feature level %d, which the cluster has not reached: see 'diarchy upgrade status'", level.IdempotencyKeys)
	}
	if p.keys.Load().HasRoom(k.Owner) || p.knowsKey(k) {
		return nil
	}
	p.leaderLoop.wake() // for expireKeys
	group := p.cfg.Identity.Name
	return cmp.Or(p.consensus.mustLead(), error(engine.ErrTooManyKeys.Because(
		"group %q has no room for another idempotency key of this caller: retry when older keys have expired, or raise the limit with 'diarchy group limits %s --keys N'", group, group)))
}

// unquoteKeys returns the commands with the keys that the log is to have. It leaves the caller's slice unchanged.
func (p *proposer) unquoteKeys(cs []service.Command, refused map[int]error) []service.Command {
	isCopy := false
	for i := range cs {
		key := cs[i].Key
		if key.Unquoted() == key {
			continue
		}
		if p.level.Load() < level.QuotedKeys && p.allRead(level.QuotedKeys) {
			// The entry that raises the level may be in the log already. Keys with quotes must all come before it,
			// so that they are in the table when keyInLog begins to look for them.
			p.leaderLoop.wake()
			refused[i] = cmp.Or(refused[i], p.consensus.mustLead(), error(errRaisingLevel))
			continue
		}
		if !isCopy {
			cs, isCopy = slices.Clone(cs), true
		}
		cs[i].Key = p.keyInLog(key)
	}
	return cs
}

var errRaisingLevel = engine.ErrBusy.Because("the group is about to raise its feature level, which an idempotency key in quotes has to wait for: retry")

// keyInLog removes a key's quotes, unless its first command may have had them: below level.QuotedKeys, they are part of the key.
func (p *proposer) keyInLog(k service.IdempotencyKey) service.IdempotencyKey {
	plain := k.Unquoted()
	if plain == k || p.level.Load() < level.QuotedKeys || p.knowsKey(k) {
		return k
	}
	return plain
}

// knowsKey reports whether a command with this key in the log would not be executed.
func (s *shared) knowsKey(k service.IdempotencyKey) bool {
	_, found := s.keys.Load().Find(codec.IDOf(k))
	return found
}

// expireKeysWithin is how long a quiet group may keep expired keys, unless it needs their room.
const expireKeysWithin = time.Minute

// expireKeys moves the group's time if no commands do.
func (l *leader) expireKeys(ctx context.Context) {
	table := l.keys.Load()
	now, ok := l.cfg.now()
	_, _, groupTime, _ := l.progress.Get()
	needsTick := table.NeedsTick(groupTime, now.UnixNano())
	if _, percent := table.Usage(); percent < service.KeysWarnPercent {
		now = now.Add(-expireKeysWithin)
	}
	if ok && (needsTick || table.NextExpiry() <= now.UnixNano()) {
		l.proposeIfHealthy(ctx, codec.Tick(0))
	}
}

// advanceTime never moves the group's time back. At the end of an outage, the open batch must be empty.
func (s *replicatedState) advanceTime(now int64) {
	if now > s.time {
		s.keys.SkipOutage(s.time, now)
		s.time = now
	}
}

// A keyUse is the part of a step for a command with a key.
type keyUse struct {
	// record is that of the key's first command. If that is this one, it gets its Result when the batch has been executed.
	record keys.Record
	// isRepeat: the table had the key. isReused: for another command.
	isRepeat, isReused bool
	// isRetry: the session had this command too.
	isRetry bool
}

// admitKeyed decides a step's verdict by its key and its session. The batch must not have the key, because only a
// command's result tells whether it has used its key up.
func (a *applier) admitKeyed(s *step, h *codec.Header) {
	a.st.keys.Expire(a.st.time)
	k := extend(&a.batch.keyUses)
	k.record = keys.Record{Key: h.Key, Number: s.number, Time: a.st.time}
	if first, found := a.st.keys.Find(h.Key.ID); found {
		k.record, k.isRepeat, k.isReused = first, true, first.Key != h.Key
	}
	if h.Session.ID != (service.SessionID{}) { // a repeat takes its place there too, or an ordered session would wait for it
		s.session, s.verdict, s.err = a.st.sessions.Admit(h.Session, k.record.Number)
		if s.verdict == sessions.Execute && !k.isReused && a.st.level >= level.IdempotencyKeys {
			s.session.NoteKey(s.seq, h.Key.ID)
		}
	}
	k.isRetry = s.verdict == sessions.Duplicate
	switch {
	case s.verdict == sessions.Refused:
		return
	case k.isRepeat:
		s.verdict = sessions.Duplicate
	case !k.isRetry:
		a.batch.addKey(h.Key.ID)
	}
	s.key = k
}

func (a *applier) keepKeys(steps []step, resultsKnown bool) {
	if len(a.batch.keys) == 0 {
		return
	}
	for i := range steps {
		if s := &steps[i]; s.key != nil && s.verdict != sessions.Duplicate {
			a.keepKey(s, resultsKnown)
		}
	}
	a.snapshots.schedule.AddBytes(a.stored.FlushResults()) // results can be longer than their commands
}

// keepKey adds the key of an executed or skipped command to the table. For a command that a durable machine had stored,
// recallKeys has set the result.
func (a *applier) keepKey(s *step, resultsKnown bool) {
	r := &s.key.record
	switch {
	case s.verdict == sessions.Skipped:
		r.Result = keys.Result{Outcome: keys.Skipped, Err: []byte(a.batch.skipText)}
	case resultsKnown:
		result := &a.batch.results[s.result]
		r.Result = keys.Result{Outcome: outcomeOf(result.Err, a.resultSource()), Value: result.Value, Err: []byte(result.Err)}
		if a.opened.Capabilities.Durable {
			a.stored.AddResult(a.batch.positions[s.result], r)
		}
	}
	if r.Outcome != keys.Unused {
		a.st.keys.Add(r)
	}
}

func outcomeOf(errText string, from outcome.Source) keys.Outcome {
	switch {
	case errText == "" || from.IsLost(errText):
		return keys.Succeeded
	case errText == fsm.Later:
		return keys.Deferred
	case fsm.IsOverQuota(errText):
		return keys.Unused
	}
	return keys.Rejected
}

var errKeyNotInSession = engine.ErrSessionExpired.Because("the session has used this sequence number, but not for this idempotency key: repeat the command in a new session")

// answerRepeat answers a command with a key that was not executed, because the table or its session had it.
func (a *applier) answerRepeat(s *step) (service.Receipt, error) {
	k := s.key
	switch {
	case k.isReused:
		return service.Receipt{}, errKeyReused(&k.record)
	case !k.isRepeat && s.session.HasKey(s.seq, k.record.ID): // the key has expired, or the command was over the quota
		return a.answerRetry(s)
	case !k.isRepeat: // the session has another command, perhaps from a copy of the client's process
		return service.Receipt{}, errKeyNotInSession
	case k.isRetry: // only the session lets a call go on waiting, and it may have a result that the table has dropped
		if r, err := a.answerRetry(s); err == nil && r.Token.Number == k.record.Number {
			return r, nil
		}
	}
	return a.answerFrom(&k.record)
}

// errKeyReused tells what has become of the key's first command. The caller may have meant the same one: a release that
// adds a field to a command changes the bytes of its repeats. Duplicate stays false, because this is no result of that command.
func errKeyReused(first *keys.Record) error {
	fate := fmt.Sprintf("was executed, as number %d", first.Number)
	switch first.Outcome {
	case keys.Rejected:
		fate += ", and the state machine rejected it"
	case keys.Skipped:
		fate = fmt.Sprintf("was skipped, as number %d, because it crashed the state machine", first.Number)
	}
	err := engine.ErrKeyReused.Because("another command has used this idempotency key: that earlier command %s. This one has other bytes, and was not executed. "+
		"If it is a repeat, look up the earlier outcome before you use a new key", fate)
	err.Index = first.Number
	return err
}

// answerFrom answers with what is kept of a command.
func (a *applier) answerFrom(first *keys.Record) (service.Receipt, error) {
	r := service.Receipt{Token: service.Token{History: a.history, Number: first.Number}, Value: bytes.Clone(first.Value), Err: string(first.Err), Duplicate: true}
	executed := func(kind *engine.Error, what string) (service.Receipt, error) {
		err := kind.Because("the command with this idempotency key was executed, as number %d, and %s", first.Number, what)
		err.Index, err.Duplicate = first.Number, true
		return service.Receipt{}, err
	}
	switch {
	case first.Outcome == keys.Deferred:
		switch end, known := a.calls.EndOf(first.Number); {
		case !known || end.How == service.Unknown:
			return executed(engine.ErrResultGone, "had to wait; how its call has ended is no longer known")
		case end.How == 0:
			return executed(engine.ErrWaiting, "still waits for its result: repeat it later")
		case end.How != service.Answered:
			return executed(engine.ErrGivenUp, "had to wait; its caller gave up before there was a result")
		default:
			r.Value, r.Err = bytes.Clone(end.Value), end.Err
		}
	case first.Outcome == keys.Unknown:
		return executed(engine.ErrResultGone, "a crash or a restore has lost its result")
	case !first.IsDropped:
	case first.Outcome == keys.Succeeded:
		return executed(engine.ErrResultGone, "not rejected; its result is no longer kept")
	case first.Outcome == keys.Skipped:
		r.Err = poison.SkippedText("")
	default:
		r.Err = "the state machine has rejected the command with this idempotency key; the reason is no longer kept"
	}
	return r, nil
}
