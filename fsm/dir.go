package fsm

import "context"

type (
	dirKey         struct{}
	predecessorKey struct{}
)

// Dir returns the machine's own directory, from the context given to [Machine.Open].
// Its files are still there when the machine is opened again, also by a new process
// after a crash. They are deleted with the replica. Dir returns "" if the host keeps
// nothing on disk. During an upgrade two versions of a machine may run at the same
// time, each in its own directory, so a machine must not write anywhere else.
func Dir(ctx context.Context) string {
	dir, _ := ctx.Value(dirKey{}).(string)
	return dir
}

// WithDir is for hosts. It adds the machine's directory to Open's context. The
// directory must exist; "" means none. A node adds it to the context of the [Factory] too.
func WithDir(ctx context.Context, dir string) context.Context {
	return context.WithValue(ctx, dirKey{}, dir)
}

// PredecessorDir returns the directory whose files a new machine may be asked to take over ([TakeOver]), from the context given
// to its [Factory], or "". It is for factories that confine a process.
func PredecessorDir(ctx context.Context) string {
	dir, _ := ctx.Value(predecessorKey{}).(string)
	return dir
}

// WithPredecessorDir is for hosts. It adds the directory for [PredecessorDir].
func WithPredecessorDir(ctx context.Context, dir string) context.Context {
	return context.WithValue(ctx, predecessorKey{}, dir)
}
