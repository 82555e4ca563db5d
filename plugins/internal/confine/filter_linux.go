//go:build amd64 || arm64

package confine

import (
	"encoding/binary"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// filter returns the seccomp program, as an array of struct sock_filter. It is the same on all kernels as far as possible,
// because a call that fails on only some replicas makes them diverge.
func filter(abi int) []byte {
	program := slices.Concat(
		onlyNativeCalls(),
		// A plugin only listens. The network leads to the node's own ports, and to a cloud's credentials.
		refuse(unix.EACCES, unix.SYS_CONNECT),
		onlyUnixStreams(unix.SYS_SOCKET), onlyUnixStreams(unix.SYS_SOCKETPAIR),
		// These hide their requests from the filter. Their users fall back to the older calls.
		refuse(unix.ENOSYS, unix.SYS_IO_URING_SETUP, unix.SYS_OPENAT2),
		// Landlock lets the owner of any file change its attributes by name.
		refuse(unix.EPERM, unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2, unix.SYS_FCHOWNAT, unix.SYS_SETXATTR, unix.SYS_LSETXATTR,
			unix.SYS_SETXATTRAT, unix.SYS_REMOVEXATTR, unix.SYS_LREMOVEXATTR, unix.SYS_REMOVEXATTRAT, unix.SYS_FILE_SETATTR),
		onlyPlainOpens(unix.SYS_OPENAT, 2),
		legacyRules(),
		// All processes of a user share its keyring, and may set each other's limits.
		refuse(unix.EPERM, unix.SYS_KEYCTL, unix.SYS_ADD_KEY, unix.SYS_REQUEST_KEY),
		onCall(unix.SYS_PRLIMIT64, argument(0), bpf.JumpIf{Cond: bpf.JumpEqual, Val: 0, SkipTrue: 1}, fail(unix.EPERM), pass),
	)
	if abi < abiTruncate {
		program = append(program, refuse(unix.EACCES, unix.SYS_TRUNCATE)...)
	}
	return assemble(program)
}

// assemble lets all calls pass that the rules do not decide.
func assemble(rules []bpf.Instruction) []byte {
	raw, err := bpf.Assemble(append(rules, pass))
	if err != nil {
		panic(err) // the program is a constant
	}
	encoded, _ := binary.Append(nil, binary.NativeEndian, raw) // its size is fixed
	return encoded
}

// The offsets in struct seccomp_data.
const numberAt, archAt, argumentsAt = 0, 4, 16

var pass = bpf.RetConstant{Val: unix.SECCOMP_RET_ALLOW}

func fail(errno unix.Errno) bpf.Instruction {
	return bpf.RetConstant{Val: unix.SECCOMP_RET_ERRNO | uint32(errno)}
}

// argument loads the lower half of an argument.
func argument(i uint32) bpf.Instruction { return bpf.LoadAbsolute{Off: argumentsAt + 8*i, Size: 4} }

// onlyNativeCalls refuses the 32-bit calls, which have other numbers. It leaves the call's number loaded.
func onlyNativeCalls() []bpf.Instruction {
	const x32 = 1 << 30
	return []bpf.Instruction{
		bpf.LoadAbsolute{Off: archAt, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: nativeArch, SkipTrue: 1}, fail(unix.ENOSYS),
		bpf.LoadAbsolute{Off: numberAt, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpLessThan, Val: x32, SkipTrue: 1}, fail(unix.ENOSYS),
	}
}

// onCall decides one system call. Each path through the body must return.
func onCall(number uint32, body ...bpf.Instruction) []bpf.Instruction {
	return append([]bpf.Instruction{bpf.JumpIf{Cond: bpf.JumpEqual, Val: number, SkipFalse: uint8(len(body))}}, body...)
}

func refuse(errno unix.Errno, numbers ...uint32) (rules []bpf.Instruction) {
	for _, number := range numbers {
		rules = append(rules, onCall(number, fail(errno))...)
	}
	return rules
}

// onlyUnixStreams also refuses datagram sockets, which can send to a path without connect.
func onlyUnixStreams(number uint32) []bpf.Instruction {
	return onCall(number,
		argument(0), bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.AF_UNIX, SkipTrue: 1}, fail(unix.EACCES),
		argument(1), bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: ^uint32(unix.SOCK_CLOEXEC | unix.SOCK_NONBLOCK)},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.SOCK_STREAM, SkipTrue: 1}, fail(unix.EACCES),
		pass,
	)
}

// onlyPlainOpens refuses two kinds of flags. The access mode 3 neither reads nor writes, so Landlock gives it a descriptor for any
// file. And before abiTruncate, O_RDONLY|O_TRUNC empties a file that may only be read.
func onlyPlainOpens(number, flagsArgument uint32) []bpf.Instruction {
	return onCall(number,
		argument(flagsArgument), bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: unix.O_ACCMODE | unix.O_TRUNC},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.O_RDONLY | unix.O_TRUNC, SkipTrue: 2},
		bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: unix.O_ACCMODE},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.O_ACCMODE, SkipFalse: 1},
		fail(unix.EACCES), pass,
	)
}
