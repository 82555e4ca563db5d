package vsr

import "testing"

// The ring grows without losing a slot, wherever in the ring the log begins.
func TestLogGrows(t *testing.T) {
	for _, first := range []Op{1, 50} {
		l := newLog(first)
		for op := first; op < first+200; op++ {
			l.extend(op)
			l.at(op).Checksum = Checksum(op)
		}
		for op := first; op <= l.head; op++ {
			if s := l.find(op); s.Op != op || s.Checksum != Checksum(op) {
				t.Errorf("log from %d: the slot of op %d has %+v", first, op, s.Header)
			}
		}
	}
}

// Cutting or trimming more than the log has leaves it empty, with first = head+1.
func TestLogEmptied(t *testing.T) {
	for _, c := range []struct {
		name  string
		empty func(*oplog)
		head  Op
	}{
		{"cut", func(l *oplog) { l.cut(1) }, 4},
		{"trim", func(l *oplog) { l.trim(20) }, 8},
	} {
		l := newLog(5)
		l.extend(8)
		c.empty(&l)
		if l.head != c.head || l.first != c.head+1 {
			t.Errorf("%s of ops 5 to 8: first %d, head %d", c.name, l.first, l.head)
		}
	}
}
