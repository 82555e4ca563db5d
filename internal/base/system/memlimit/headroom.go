package memlimit

// Headroom is how much the processes of a control group can still allocate before the kernel kills or stalls them.
// The zero value means that there is no limit.
type Headroom struct {
	Limit, Free int64
}
