package events

import (
	"slices"

	"github.com/diarchy/diarchy/framework/service"
)

// waiters finds the waiters for an event. The cost of an event grows with the number of different
// lengths of the awaited topics, not with the number of waiters. The lock of the Ring guards it.
type waiters struct {
	count   int
	byTopic map[awaitedTopic]map[*waiter]struct{}
	lengths []topicLength // of the keys of byTopic
}

type awaitedTopic struct {
	text   string
	prefix bool
}

type topicLength struct {
	bytes  int
	prefix bool
	topics int
}

type waiter struct {
	topic awaitedTopic
	after service.EventPosition
	// woken is closed when the waiter is no longer registered. It has "matched" unless it only got a new position.
	woken   chan struct{}
	matched bool
}

func (ws *waiters) add(q *service.EventQuery) *waiter {
	w := &waiter{topic: awaitedTopic{q.Topic, q.Prefix}, after: q.After, woken: make(chan struct{})}
	if ws.byTopic == nil {
		ws.byTopic = map[awaitedTopic]map[*waiter]struct{}{}
	}
	if ws.byTopic[w.topic] == nil {
		ws.byTopic[w.topic] = map[*waiter]struct{}{}
		ws.countLength(w.topic, 1)
	}
	ws.byTopic[w.topic][w] = struct{}{}
	ws.count++
	return w
}

// remove reports whether the waiter was still registered.
func (ws *waiters) remove(w *waiter) bool {
	same := ws.byTopic[w.topic]
	if _, ok := same[w]; !ok {
		return false
	}
	ws.count--
	if delete(same, w); len(same) == 0 {
		delete(ws.byTopic, w.topic)
		ws.countLength(w.topic, -1)
	}
	return true
}

func (ws *waiters) countLength(t awaitedTopic, change int) {
	i := slices.IndexFunc(ws.lengths, func(l topicLength) bool { return l.bytes == len(t.text) && l.prefix == t.prefix })
	if i < 0 {
		i, ws.lengths = len(ws.lengths), append(ws.lengths, topicLength{bytes: len(t.text), prefix: t.prefix})
	}
	if ws.lengths[i].topics += change; ws.lengths[i].topics == 0 {
		ws.lengths = slices.Delete(ws.lengths, i, i+1)
	}
}

// wakeMatching wakes the waiters for a new event. It gets the position before that event.
func (ws *waiters) wakeMatching(topic string, before service.EventPosition) {
	for i := len(ws.lengths) - 1; i >= 0; i-- { // backwards, because waking may remove the element
		if l := ws.lengths[i]; l.bytes == len(topic) || l.prefix && l.bytes < len(topic) {
			ws.wake(ws.byTopic[awaitedTopic{topic[:l.bytes], l.prefix}], before, true)
		}
	}
}

func (ws *waiters) wakeAll(last service.EventPosition, matched bool) {
	for _, same := range ws.byTopic {
		ws.wake(same, last, matched)
	}
}

func (ws *waiters) wake(same map[*waiter]struct{}, last service.EventPosition, matched bool) {
	for w := range same {
		ws.remove(w)
		w.after, w.matched = later(w.after, last), matched
		close(w.woken)
	}
}
