package pipeline

// overheadBytes is about the size of a request on the wire, without the bytes that Config.Size counts.
const overheadBytes = 64

func (e *entry[Q, A]) wireBytes() int { return e.size + overheadBytes }

// resultsKept limits the memory that an idle Mux keeps for its next answers.
const resultsKept = 4096

// Run calls Config.Send whenever there is something to send, until "stop" is closed.
func (m *Mux[Q, A]) Run(stop <-chan struct{}) { m.sender.Run(stop) }

// Wake makes Run call Config.Send, even if no request is queued.
func (m *Mux[Q, A]) Wake() { m.sender.Send(false) }

// unlockAndSend releases the lock after n requests were queued, and sees that they are sent. If no
// others are open, no more are likely to follow. Then the caller may send them itself, if the stream's
// buffer is empty.
func (m *Mux[Q, A]) unlockAndSend(n int) {
	if n == 0 || m.queued > n || m.gathering { // another goroutine sees to the queue
		m.mu.Unlock()
		return
	}
	itself := len(m.open) == n && m.read == m.written && m.isBufferedLocked(m.queuedBytes)
	m.mu.Unlock()
	m.sender.Send(itself)
}

// isBufferedLocked reports whether so many more bytes can be written without blocking.
func (m *Mux[Q, A]) isBufferedLocked(bytes int) bool {
	return m.written-m.read+int64(bytes) <= int64(m.cfg.BufferBytes)
}

// Take offers the queued requests to "add", oldest first, until it returns false because its message
// is full. It must not refuse the first. Those that it has added count as sent. Only Config.Send may
// call Take.
//
// "add" runs under the lock. Once Take has returned, a caller may have its result and reuse the memory
// that its request refers to.
func (m *Mux[Q, A]) Take(add func(id uint64, request *Q) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.brief { // else they wait for Run, which expire has woken
		for _, id := range m.cancels {
			m.cfg.Cancel(id)
			m.written += overheadBytes
		}
		m.cancels = nil
	}
	for ; m.queued > 0; m.taken++ {
		e := m.open[m.taken+1]
		if e == nil {
			continue // it has failed in the queue
		}
		bytes := e.wireBytes()
		if m.brief && !m.isBufferedLocked(bytes) || !add(m.taken+1, &e.request) {
			m.Wake()
			return
		}
		m.written += int64(bytes)
		e.end = m.written
		m.queued--
		m.queuedBytes -= bytes
	}
}

// Receive notes an answer for the next Deliver. Only one goroutine at a time may use the two.
func (m *Mux[Q, A]) Receive(id uint64, answer A, err error) {
	m.received = append(m.received, result[A]{id: id, answer: answer, err: err})
}

// Deliver passes the received answers to their callers. It ignores an answer to a request that has a
// result already, or that was not sent.
func (m *Mux[Q, A]) Deliver() {
	results := m.received
	m.mu.Lock()
	for i := range results {
		r := &results[i]
		if e := m.open[r.id]; e != nil && r.id <= m.taken {
			m.read = max(m.read, e.end)
			r.caller = m.removeLocked(r.id, e)
		}
	}
	gather := len(results) > 1 && m.cfg.BufferBytes > 0
	m.gathering = gather
	m.mu.Unlock()
	m.tell(results)
	clear(results)
	if m.received = results[:0]; cap(results) > resultsKept {
		m.received = nil
	}
	if gather {
		m.sendGathered()
	}
}

// sendGathered sends the next requests of callers that were answered together, in one message. The
// goroutine that receives must not block in a write: the other side may read nothing until its answers
// are read.
func (m *Mux[Q, A]) sendGathered() {
	yield()
	m.mu.Lock()
	m.gathering = false
	queued, itself := m.queued > 0, m.isBufferedLocked(m.queuedBytes)
	m.mu.Unlock()
	if queued {
		m.sender.Send(itself)
	}
}
