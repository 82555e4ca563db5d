//go:build amd64 || arm64

package trampoline

import (
	"syscall"
	"unsafe"
)

// The kernel's constants, which are the same on amd64 and arm64.
const (
	sysLandlockCreateRuleset = 444
	sysLandlockAddRule       = 445
	sysLandlockRestrictSelf  = 446
	landlockAskVersion       = 1
	landlockPathBeneath      = 1
	landlockReadFile         = 1 << 2
	landlockReadDir          = 1 << 3

	prSetNoNewPrivs    = 38
	seccompModeFilter  = 2
	capabilityVersion3 = 0x20080522
	capDACOverride     = 1 << 1
	oPath              = 0x200000
)

// Go runs init functions on the main thread. The steps change only that thread, and exec ends all others.
func init() {
	text, isOrdered := syscall.Getenv(orderKey)
	if !isOrdered {
		return
	}
	report := Report{Step: "read the order", Errno: syscall.EINVAL}
	if o, ok := parseOrder(text); ok {
		report = o.run()
	}
	_, _ = syscall.Write(reportFD, []byte(report.encode())) // it fails only if the host has ended
	if report.Errno != 0 {
		syscall.Exit(1)
	}
	syscall.Exit(0)
}

type step struct {
	name string
	do   func() syscall.Errno
}

func (o Order) run() (r Report) {
	steps := []step{
		{"allow /proc/self", allowOwnProc}, {"change the user", o.changeUser}, {"follow the host", o.endWithParent},
		{"drop privileges", dropPrivileges}, {"Landlock", restrictSelf}, {"seccomp", o.installFilter}, {StepExec, o.exec},
	}
	if o.Path == "" {
		steps = []step{{"Landlock", r.askABI}, {"drop privileges", dropPrivileges}, {"seccomp", o.installFilter}}
	}
	for _, s := range steps {
		if errno := s.do(); errno != 0 {
			return Report{Step: s.name, Errno: errno}
		}
	}
	return r
}

func (r *Report) askABI() syscall.Errno {
	abi, _, errno := syscall.RawSyscall(sysLandlockCreateRuleset, 0, 0, landlockAskVersion)
	r.ABI = int(abi)
	return errno
}

// allowOwnProc leaves the directory open. The rule is for its inode, which the kernel would otherwise replace when it needs memory.
func allowOwnProc() syscall.Errno {
	fd, err := syscall.Open("/proc/self", oPath, 0)
	if err != nil {
		return err.(syscall.Errno)
	}
	rule := struct {
		rights uint64
		fd     int32
	}{landlockReadFile | landlockReadDir, int32(fd)}
	_, _, errno := syscall.RawSyscall6(sysLandlockAddRule, rulesetFD, landlockPathBeneath, uintptr(unsafe.Pointer(&rule)), 0, 0, 0)
	return errno
}

func (o Order) changeUser() (errno syscall.Errno) {
	c := o.Credential
	if c == nil {
		return 0
	}
	_, _, errno = syscall.RawSyscall(syscall.SYS_SETGROUPS, uintptr(len(c.Groups)), uintptr(unsafe.Pointer(unsafe.SliceData(c.Groups))), 0)
	if errno == 0 {
		_, _, errno = syscall.RawSyscall(syscall.SYS_SETGID, uintptr(c.Gid), 0, 0)
	}
	if errno == 0 {
		_, _, errno = syscall.RawSyscall(syscall.SYS_SETUID, uintptr(c.Uid), 0, 0)
	}
	return errno
}

// endWithParent sets the signal again. The kernel clears it when the user changes, or if this program has file capabilities.
func (o Order) endWithParent() syscall.Errno {
	_, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_PDEATHSIG, uintptr(syscall.SIGKILL), 0)
	if errno == 0 && syscall.Getppid() != o.Parent {
		return syscall.ESRCH
	}
	return errno
}

// dropPrivileges takes root's capabilities, with some of which it could leave the confinement. It keeps the one to ignore file
// modes, which Landlock limits: the data directory may be below another user's.
func dropPrivileges() syscall.Errno {
	if _, _, errno := syscall.RawSyscall6(syscall.SYS_PRCTL, prSetNoNewPrivs, 1, 0, 0, 0, 0); errno != 0 {
		return errno
	}
	type sets [2]struct{ effective, permitted, inheritable uint32 }
	var held, kept sets
	header := struct{ version, pid uint32 }{version: capabilityVersion3}
	_, _, errno := syscall.RawSyscall(syscall.SYS_CAPGET, uintptr(unsafe.Pointer(&header)), uintptr(unsafe.Pointer(&held)), 0)
	kept[0].effective, kept[0].permitted = held[0].effective&capDACOverride, held[0].permitted&capDACOverride
	if errno != 0 || kept == held { // the filter of an unprivileged service may forbid capset
		return errno
	}
	_, _, errno = syscall.RawSyscall(syscall.SYS_CAPSET, uintptr(unsafe.Pointer(&header)), uintptr(unsafe.Pointer(&kept)), 0)
	return errno
}

func restrictSelf() syscall.Errno {
	_, _, errno := syscall.RawSyscall(sysLandlockRestrictSelf, rulesetFD, 0, 0)
	return errno
}

func (o Order) installFilter() syscall.Errno {
	program := syscall.SockFprog{Len: uint16(len(o.Filter) / syscall.SizeofSockFilter), Filter: (*syscall.SockFilter)(unsafe.Pointer(&o.Filter[0]))}
	_, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_SECCOMP, seccompModeFilter, uintptr(unsafe.Pointer(&program)))
	return errno
}

func (o Order) exec() syscall.Errno {
	syscall.CloseOnExec(reportFD)
	syscall.CloseOnExec(rulesetFD)
	return syscall.Exec(o.Path, o.Args, o.Env).(syscall.Errno)
}
