package notify

import "sync"

// Await is the waiting form of a function that takes many requests and passes each answer to a
// callback. It starts one request with that function, and returns its answer.
func Await[Q, A any](request Q, start func(requests []Q, done func(i int, a A, err error))) (A, error) {
	w := &waiter[Q, A]{request: [1]Q{request}}
	w.answered.Add(1)
	start(w.request[:], w.done)
	w.answered.Wait()
	return w.answer, w.err
}

// waiter has all that Await allocates.
type waiter[Q, A any] struct {
	request  [1]Q
	answered sync.WaitGroup
	answer   A
	err      error
}

func (w *waiter[Q, A]) done(_ int, a A, err error) {
	w.answer, w.err = a, err
	w.answered.Done()
}
