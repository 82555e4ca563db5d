package confine

import (
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

const nativeArch = unix.AUDIT_ARCH_X86_64

// legacyRules are for the calls that newer architectures lack.
func legacyRules() []bpf.Instruction {
	return append(refuse(unix.EPERM, unix.SYS_CHMOD, unix.SYS_CHOWN, unix.SYS_LCHOWN), onlyPlainOpens(unix.SYS_OPEN, 1)...)
}
