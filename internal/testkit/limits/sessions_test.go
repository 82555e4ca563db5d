package limits

import (
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm/kv"
)

var sessionCases = map[string]limitCase{
	"sessions of a group": {agent: func(r *row, a *agent) {
		command := kv.Put("k", nil, 0)
		open := func(from, n int) {
			atOnce(n, 256, func(i int) {
				if err := patiently(func() error { return a.openSession(from + i) }); err != nil {
					r.Error(err)
				}
			})
		}
		open(1, 1)
		open(2, 1)
		open(3, r.n-2)
		r.works("the oldest, at the limit", a.inSession(1, 1, command))
		open(r.n+1, 1)
		r.refused("the least recently used, past the limit", a.inSession(2, 1, command))
		r.works("another", a.inSession(1, 2, command))
		open(r.n+2, r.n)
		r.refused("after as many again", a.inSession(1, 3, command))
	}},
	"commands of a session that are not acknowledged": {agent: func(r *row, a *agent) {
		r.works("open", a.openSession(1))
		r.edge("the number", func(n int) error { return a.inSession(1, n, kv.Put("k", nil, 0)) }, 1000, 1<<20)
	}},
	"results that a session keeps for retries": {agent: func(r *row, a *agent) {
		get, session := kv.GetQuery("k"), 0
		r.works("put", a.put("k", zeros[:r.n]))
		result, err := a.http("POST", "/v1/groups/kv/propose", get)
		r.works("get", err)
		besideValue := len(result) - r.n
		retry := func(n int) error {
			session++
			r.works("put", a.put("k", zeros[:n-besideValue]))
			r.works("open", a.openSession(session))
			r.works("the first attempt", a.inSession(session, 1, get))
			return a.inSession(session, 1, get)
		}
		r.edge("a retry", retry, 15)
	}},
	"how long the result of a session or a call is kept": {why: "it takes minutes", bubble: func(r *row) {
		n, get := startNode(r, newKV), kv.GetQuery("first")
		r.works("open", n.openSession(1))
		r.works("the first attempt", n.inSession(1, 1, get))
		time.Sleep(r.duration() - time.Second)
		r.works("a retry at the limit", n.inSession(1, 1, get))
		time.Sleep(time.Minute + 5*time.Second)
		r.refused("a retry past the limit", n.inSession(1, 1, get))
	}},
	"results that all sessions of a group keep": {agent: func(r *row, a *agent) {
		const each = 64_000
		r.works("put", a.put("k", zeros[:each]))
		get, sessions := kv.GetQuery("k"), 0
		// upTo adds sessions until all have had results of the given bytes.
		upTo := func(bytes int) {
			atOnce(bytes/each-sessions, 32, func(i int) {
				err := patiently(func() error { return a.openSession(sessions + i + 1) })
				if err == nil {
					err = a.inSession(sessions+i+1, 1, get)
				}
				if err != nil && !r.Failed() {
					r.Errorf("session %d: %v", sessions+i+1, err)
				}
			})
			sessions = bytes / each
		}
		countLost := func() int {
			var lost atomic.Int64
			atOnce(sessions, 32, func(i int) {
				if err := a.inSession(i+1, 1, get); err != nil && !r.Failed() {
					lost.Add(1)
					r.refused("a retry", err)
				}
			})
			return int(lost.Load())
		}
		upTo(r.n - each)
		r.within("lost at the limit", countLost(), 0, 0)
		upTo(r.n + 4<<20 + 2*each) // the replica checks after each 4 MiB
		r.within("lost past the limit", countLost(), 1, 4<<20/each+4)
		upTo(9 * r.n) // more than the agent's memory
	}},
}

func sessionID(n int) string { return fmt.Sprintf("%032x", n) }

func (p *port) openSession(n int) error {
	return errorOf(p.http("PUT", "/v1/groups/kv/sessions/"+sessionID(n), nil))
}

func (p *port) inSession(n, seq int, command []byte) error {
	return p.propose(command, "Diarchy-Session", sessionID(n), "Diarchy-Seq", strconv.Itoa(seq))
}
