package vsrsim

// timer is a scheduled event. Times are in microticks.
type timer struct {
	at   uint64
	seq  uint64 // order among timers with the same time
	kind timerKind
	node uint8
	life uint32 // the timer is valid only while node.life has this value
	arg  uint32
}

// microticks is the number of microticks in a tick of the replicas' clocks.
const microticks = 1000

type timerKind uint8

const (
	tickDue timerKind = iota
	messageDue
	flushDue
	clientDue
	restartDue
	resumeDue
	snapshotDue
	crashDue    // a crash aimed at one node
	healDue     // a network partition ends
	ambushDue   // check the progress of an ambush: several faults that are aimed at one view change
	diskRoomDue // a disk has room again

	// Random faults and actions. Each schedules the next of its kind.
	randomCut
	randomCrash
	randomPause
	randomPowerCut
	randomRot
	randomScrub
	randomSnapshot
	randomOperator
	randomAmbush
	randomFullDisk
	randomDoubt
	randomDataLoss
)

// timerQueue is a heap in which every node has four children.
type timerQueue struct {
	heap []timer
	seq  uint64
}

func (h *timer) before(o *timer) bool { return h.at < o.at || h.at == o.at && h.seq < o.seq }

func (a *timerQueue) add(h timer) {
	a.seq++
	h.seq = a.seq
	a.heap = append(a.heap, h)
	i := len(a.heap) - 1
	for i > 0 {
		up := (i - 1) / 4
		if !h.before(&a.heap[up]) {
			break
		}
		a.heap[i] = a.heap[up]
		i = up
	}
	a.heap[i] = h
}

func (a *timerQueue) next() (timer, bool) {
	n := len(a.heap) - 1
	if n < 0 {
		return timer{}, false
	}
	first, last := a.heap[0], a.heap[n]
	a.heap = a.heap[:n]
	if n == 0 {
		return first, true
	}
	i := 0
	for {
		child := 4*i + 1
		if child >= n {
			break
		}
		least := child
		for c := child + 1; c < min(child+4, n); c++ {
			if a.heap[c].before(&a.heap[least]) {
				least = c
			}
		}
		if !a.heap[least].before(&last) {
			break
		}
		a.heap[i] = a.heap[least]
		i = least
	}
	a.heap[i] = last
	return first, true
}
