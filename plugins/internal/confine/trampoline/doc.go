// Package trampoline confines a new process between its fork and the exec of its program, where Go can run no code. The host
// starts its own program again, with an [Order] in the environment. This package's init function carries the order out, and
// never returns. So a program that embeds a node needs no hook in its main function.
//
// The host cannot confine one of its threads and fork there instead. The child would be in that thread's Landlock domain, and
// could send signals to it. And the thread must live on, or the kernel would kill the child.
//
// The package imports only what package os imports too. Go therefore initializes it before os, and so before every package
// that could print, open a file or take long. That is why it has its own constants.
//
// Read order_linux.go first, then run_linux.go.
package trampoline
