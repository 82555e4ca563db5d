package streamnet

import (
	"testing"
	"time"
)

func TestRateSpacesPieces(t *testing.T) {
	q := &lateQueue{sent: time.Now().Add(time.Hour)}
	for range 2 {
		q.put(make([]byte, 500), LinkFault{Rate: 1000})
	}
	if apart := q.pieces[1].due.Sub(q.pieces[0].due); apart != time.Second/2 {
		t.Errorf("the pieces are due %s apart", apart)
	}
}

// Bytes that arrive one by one must not take many times the limit in memory.
func TestTinyPiecesFillTheLateQueue(t *testing.T) {
	q := &lateQueue{}
	for q.hasRoom() {
		q.put([]byte{0}, LinkFault{})
	}
	if n := len(q.pieces); n > lateBytesMax/pieceBytes {
		t.Errorf("the queue holds %d pieces", n)
	}
}
