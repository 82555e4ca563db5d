//go:build linux

package main

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A disk is made slow in the same way for every program: the kernel stops each fsync and fdatasync
// and tells the hub, which lets the call go on later. See seccomp_unotify(2).

// interceptSyncs applies to the calling thread and to the processes that it starts. It returns
// the descriptor that tells of their syncs.
func interceptSyncs() (int, error) {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return -1, os.NewSyscallError("seccomp, to slow down syncs", errno)
	}
	return int(fd), nil
}

// nextSync returns the id of a sync that waits. It fails if the caller has been interrupted.
func nextSync(disk int) (id uint64, ok bool) {
	var notice struct { // struct seccomp_notif
		id uint64
		_  [72]byte
	}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(disk), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&notice)))
	return notice.id, errno == 0
}

// releaseSync lets a sync go on, if its caller still waits.
func releaseSync(disk int, id uint64) {
	answer := struct { // struct seccomp_notif_resp
		id    uint64
		_     [12]byte
		flags uint32
	}{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(disk), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&answer)))
}
