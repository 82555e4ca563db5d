package router

// Batch is some requests, and the function that gets the response to each.
type Batch[Q, A any] struct {
	Requests []Q
	Done     func(i int, a A, err error)
}

// Fail completes all requests with an error.
func (b Batch[Q, A]) Fail(err error) {
	var none A
	for i := range b.Requests {
		b.Done(i, none, err)
	}
}

// goEach serves each request with a function that blocks, in a goroutine of its own.
func (b Batch[Q, A]) goEach(answer func(Q) (A, error)) {
	for i := range b.Requests {
		go func() {
			a, err := answer(b.Requests[i])
			b.Done(i, a, err)
		}()
	}
}

// only returns the requests with the given indexes, which are sorted.
func (b Batch[Q, A]) only(indexes []int) Batch[Q, A] {
	if len(indexes) == len(b.Requests) {
		return b
	}
	requests := make([]Q, len(indexes))
	for k, i := range indexes {
		requests[k] = b.Requests[i]
	}
	return Batch[Q, A]{requests, func(k int, a A, err error) { b.Done(indexes[k], a, err) }}
}

// split divides the requests by a test. It allocates nothing if they are all alike.
func (b Batch[Q, A]) split(test func(*Q) bool) (yes, no Batch[Q, A]) {
	passed := 0
	for i := range b.Requests {
		if test(&b.Requests[i]) {
			passed++
		}
	}
	switch passed {
	case 0:
		return yes, b
	case len(b.Requests):
		return b, no
	}
	indexes := map[bool][]int{}
	for i := range b.Requests {
		is := test(&b.Requests[i])
		indexes[is] = append(indexes[is], i)
	}
	return b.only(indexes[true]), b.only(indexes[false])
}
