package streamnet

import "testing"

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
