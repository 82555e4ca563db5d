package kv

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// randomCommand returns a random command of any kind. There are only a few keys, so
// that many commands succeed and build up a state.
func randomCommand(r *rand.Rand) []byte {
	switch r.IntN(12) {
	case 0:
		return CAS(randomKey(r), uint64(r.IntN(60)), randomValue(r), randomTTL(r))
	case 1:
		return DeleteIf(randomKey(r), uint64(1+r.IntN(60)))
	case 2:
		return randomTxn(r).Command()
	case 3:
		return PutInSession(randomKey(r), randomValue(r))
	case 4: // few keys, so that calls wait
		return lockCommand(fmt.Sprintf("c/%d", r.IntN(2)), randomValue(r), r.IntN(4) > 0)
	default:
		return randomOperation(r)
	}
}

func randomOperation(r *rand.Rand) []byte {
	switch key := randomKey(r); r.IntN(8) {
	case 0:
		return Delete(key)
	case 1:
		return Append(key, randomValue(r))
	case 2, 3:
		return Add(key, int64(r.IntN(20)-10))
	case 4:
		return GetQuery(key)
	default:
		return Put(key, randomValue(r), randomTTL(r))
	}
}

func randomTxn(r *rand.Rand) Txn {
	var t Txn
	for range r.IntN(3) {
		switch key := randomKey(r); r.IntN(4) {
		case 0:
			t.If = append(t.If, RevisionIs(key, uint64(r.IntN(60))))
		case 1:
			t.If = append(t.If, ValueIs(key, randomValue(r)))
		case 2:
			t.If = append(t.If, Exists(key))
		default:
			t.If = append(t.If, Absent(key))
		}
	}
	for range r.IntN(4) {
		t.Then = append(t.Then, randomOperation(r))
	}
	for range r.IntN(3) {
		t.Else = append(t.Else, randomOperation(r))
	}
	return t
}

func randomKey(r *rand.Rand) string { return fmt.Sprintf("%c/%d", 'a'+r.IntN(3), r.IntN(6)) }

func randomValue(r *rand.Rand) []byte {
	switch r.IntN(4) {
	case 0:
		return nil
	case 1:
		return fmt.Append(nil, r.IntN(100))
	default:
		return make([]byte, r.IntN(20))
	}
}

func randomTTL(r *rand.Rand) time.Duration {
	if r.IntN(3) > 0 {
		return 0
	}
	return time.Duration(r.IntN(int(20 * time.Second)))
}

// randomQuery returns a random get or list.
func randomQuery(r *rand.Rand) []byte {
	switch r.IntN(4) {
	case 0:
		return ListQuery(List{})
	case 1:
		return ListQuery(List{Prefix: randomKey(r)[:2], After: randomKey(r), Limit: 1 + r.IntN(4), KeysOnly: r.IntN(2) == 0})
	default:
		return GetQuery(randomKey(r))
	}
}
