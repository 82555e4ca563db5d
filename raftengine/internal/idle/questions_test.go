package idle

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// withPeer runs a test in which "ask" sends a question to a peer. The peer sends an answer when the result is called.
func withPeer(t *testing.T, test func(c *linkConn, ask func(Question) func(heartbeatAnswer) (Reply, bool))) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		g := &Group{replica: &readingReplica{}, hub: &hub{}, patience: time.Hour}
		l := g.hub.link(engine.NodeID("peer"))
		c := newLinkConn(l, near)
		l.conn = c
		go c.read()
		test(c, func(q Question) func(heartbeatAnswer) (Reply, bool) {
			var reply Reply
			var ok bool
			g.Ask("peer", q, func(r Reply, isOK bool) { reply, ok = r, isOK })
			b, err := readItems(far, heartbeatBytes, nil)
			if err != nil {
				t.Fatal(err)
			}
			var h heartbeat
			h.read(b)
			return func(a heartbeatAnswer) (Reply, bool) {
				a.number = h.number
				if _, err := far.Write(a.append(appendFrameHeader(nil, 1))); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				return reply, ok
			}
		})
	})
}

// An earlier release would answer as to a heartbeat, with the end of its log. That is no commit index.
func TestOnlyAReplyAnswersAQuestion(t *testing.T) {
	withPeer(t, func(_ *linkConn, ask func(Question) func(heartbeatAnswer) (Reply, bool)) {
		want := Reply{Term: 3, Index: 9, Voters: 77}
		if got, ok := ask(AskIndex)(want.answer(0, true)); !ok || got != want {
			t.Errorf("a reply: %+v, %t", got, ok)
		}
		for _, kind := range []answerKind{answeredByRaft, noReplica, notParticipating} {
			if got, ok := ask(AskIndex)(heartbeatAnswer{kind: kind, term: 3, last: 9}); ok {
				t.Errorf("an answer of kind %d counts as %+v", kind, got)
			}
		}
	})
}

func TestWaitingForTheLeadersRoundIsNoSilence(t *testing.T) {
	withPeer(t, func(c *linkConn, ask func(Question) func(heartbeatAnswer) (Reply, bool)) {
		for _, q := range []Question{AskConfirmedIndex, AskTerm, AskConfirmedIndex} {
			answer := ask(q)
			time.Sleep(time.Second)
			if silence := c.silence(); silence > 0 != (q == AskTerm) {
				t.Errorf("question %d: silent for %s", q, silence)
			}
			answer(Reply{}.answer(0, true))
		}
	})
}
