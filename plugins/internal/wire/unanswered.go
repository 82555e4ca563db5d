package wire

import (
	"bytes"
	"fmt"
	"math"
	"sync"
	"time"
)

// unanswered has the queries that were sent on the lane and have no answer, also those whose callers have left.
// It is safe for concurrent use.
type unanswered struct {
	mu   sync.Mutex
	byID map[uint64]sentQuery
}

type sentQuery struct {
	head [40]byte // enough for its name
	size int
	at   time.Time
}

func (u *unanswered) add(id uint64, data []byte, now time.Time) {
	q := sentQuery{size: len(data), at: now}
	copy(q.head[:], data)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byID == nil {
		u.byID = map[uint64]sentQuery{}
	}
	u.byID[id] = q
}

func (u *unanswered) remove(id uint64) (found bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, found = u.byID[id]
	delete(u.byID, id)
	return found
}

func (u *unanswered) oldest() (name string, since time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.byID) == 0 {
		return "", time.Time{}
	}
	first := uint64(math.MaxUint64)
	for id := range u.byID {
		first = min(first, id)
	}
	q := u.byID[first]
	return q.name(), q.at
}

// name is for the log, so it leaves out the arguments. It is the first key of a JSON object, which is the method in
// Python and TypeScript.
func (q sentQuery) name() string {
	rest, isObject := bytes.CutPrefix(bytes.TrimSpace(q.head[:min(q.size, len(q.head))]), []byte("{"))
	rest, hasKey := bytes.CutPrefix(bytes.TrimSpace(rest), []byte(`"`))
	if !isObject || !hasKey {
		return fmt.Sprintf("of %d bytes", q.size)
	}
	key, _, _ := bytes.Cut(rest, []byte(`"`))
	return fmt.Sprintf("%q", key)
}
