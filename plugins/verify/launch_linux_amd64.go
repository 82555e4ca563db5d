package verify

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// movesClocks: on this system, a process can have its own clock.
var movesClocks = true

// launch starts cmd in the surroundings s. Call it on a thread that no other goroutine
// uses.
//
// A process gets the time, the host's name and other things directly from the kernel,
// not from files or variables. So launch traces the process like a debugger: it stops
// the process before its first instruction and changes it at that point.
func (s surroundings) launch(cmd *exec.Cmd) error {
	cmd.Dir = s.dir
	cmd.Env = append(s.env[:len(s.env):len(s.env)], cmd.Env...)
	defer s.fewerProcessors()()
	if s.host == "" && !s.offline && len(s.hidden) == 0 && s.clock == (clock{}) {
		return cmd.Start()
	}
	s.unshare(cmd.SysProcAttr)
	cmd.SysProcAttr.Ptrace = true
	if err := cmd.Start(); err != nil {
		return err
	}
	t := &tracee{pid: cmd.Process.Pid}
	err := s.change(t)
	if err == nil {
		err = syscall.PtraceDetach(t.pid)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("change the surroundings of a process: %w", err), cmd.Process.Kill(), cmd.Wait())
	}
	return nil
}

// fewerProcessors restricts this thread, and the processes that it starts, to the first
// processor. The returned function ends the restriction.
func (s surroundings) fewerProcessors() (restore func()) {
	var all, first unix.CPUSet
	if !s.oneProcessor || unix.SchedGetaffinity(0, &all) != nil {
		return func() {}
	}
	for i := range len(all) * 64 {
		if all.IsSet(i) {
			first.Set(i)
			break
		}
	}
	_ = unix.SchedSetaffinity(0, &first) // if this fails, the process can use all processors
	return func() { _ = unix.SchedSetaffinity(0, &all) }
}

// unshare gives the process its own host name, network and mounts. Without root's
// privileges, that needs a user namespace.
func (s surroundings) unshare(a *syscall.SysProcAttr) {
	if s.host != "" {
		a.Cloneflags |= unix.CLONE_NEWUTS
	}
	if s.offline {
		a.Cloneflags |= unix.CLONE_NEWNET
	}
	if len(s.hidden) > 0 {
		a.Unshareflags |= unix.CLONE_NEWNS // not Cloneflags: package syscall makes the mounts private only for Unshareflags
	}
	if os.Geteuid() != 0 && (a.Cloneflags|a.Unshareflags) != 0 {
		a.Cloneflags |= unix.CLONE_NEWUSER
		a.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
		a.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
}

// change modifies a process that has stopped before its first instruction.
func (s surroundings) change(t *tracee) error {
	if err := t.stopped(); err != nil {
		return err
	}
	if err := t.findKernelCode(); err != nil {
		return err
	}
	if s.host != "" {
		if err := t.call(unix.SYS_SETHOSTNAME, s.host, len(s.host)); err != nil {
			return fmt.Errorf("set its host name: %w", err)
		}
	}
	for _, dir := range s.hidden {
		if err := t.call(unix.SYS_MOUNT, "tmpfs", dir, "tmpfs", 0, 0); err != nil {
			return fmt.Errorf("hide %s: %w", dir, err)
		}
	}
	return s.clock.set(t)
}

// A tracee is a stopped process whose vDSO can be changed. The vDSO is code that the kernel
// maps into every process. Programs in all languages read the clock with it. The first write
// to a process's vDSO gives the process its own copy, so other processes are not affected.
// The method "put" writes into the unused space at the end of the vDSO.
type tracee struct {
	pid     int
	code    uintptr // address of the vDSO
	image   []byte  // original content of the vDSO
	free    uintptr // address of the next unused byte
	symbols map[string]uintptr
}

// roomBytes is how much of the unused space the method "put" may take.
const roomBytes = 1024

func (t *tracee) stopped() error {
	var status syscall.WaitStatus
	for {
		_, err := syscall.Wait4(t.pid, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
			continue
		case err != nil:
			return err
		case !status.Stopped() || status.StopSignal() != syscall.SIGTRAP:
			return fmt.Errorf("it did not stop at its first instruction: %#x", uint32(status))
		}
		return nil
	}
}

// kernelCode returns the address and the content of a process's vDSO.
func kernelCode(pid int) (at uintptr, image []byte, err error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return 0, nil, err
	}
	var end uintptr
	for line := range strings.Lines(string(maps)) {
		if strings.Contains(line, "[vdso]") {
			_, err = fmt.Sscanf(line, "%x-%x", &at, &end)
		}
	}
	if err != nil || end <= at {
		return 0, nil, errors.Join(errors.New("it has no vDSO"), err)
	}
	memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", pid))
	if err != nil {
		return 0, nil, err
	}
	defer memory.Close()
	image = make([]byte, end-at)
	_, err = memory.ReadAt(image, int64(at))
	return at, image, err
}

// hasOwnClock reports whether a plugin that serves still has the clock that launch has given it. Every program
// gets a new vDSO. So the clock is lost if the process has executed another program, or only waits for
// a child, as a shell does.
func hasOwnClock(pid int) bool {
	_, usual, err := kernelCode(os.Getpid())
	_, theirs, err2 := kernelCode(pid)
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	return err == nil && err2 == nil && !bytes.Equal(usual, theirs) && (len(threads) > 1 || len(children) == 0)
}

func (t *tracee) findKernelCode() (err error) {
	if t.code, t.image, err = kernelCode(t.pid); err != nil {
		return err
	}
	file, err := elf.NewFile(bytes.NewReader(t.image))
	if err != nil {
		return err
	}
	// Programs use only the segments. Behind them are the section headers, and then perhaps zeros.
	t.free = t.code + uintptr(len(t.image)) - roomBytes
	for _, p := range file.Progs {
		t.free = max(t.free, t.code+uintptr(p.Vaddr+p.Memsz))
	}
	symbols, err := file.DynamicSymbols()
	t.symbols = map[string]uintptr{}
	for _, s := range symbols {
		t.symbols[s.Name] = t.code + uintptr(s.Value)
	}
	return err
}

// put writes bytes into the unused space and returns their address.
func (t *tracee) put(b []byte) (at uintptr, err error) {
	at = t.free
	t.free += uintptr(len(b))
	if t.free > t.code+uintptr(len(t.image)) {
		return 0, errors.New("the unused space in its vDSO is full")
	}
	_, err = syscall.PtracePokeText(t.pid, at, b)
	return at, err
}

// call makes the process execute a system call.
func (t *tracee) call(number uint64, args ...any) error {
	free := t.free
	defer func() { t.free = free }()
	var before, after syscall.PtraceRegs
	if err := syscall.PtraceGetRegs(t.pid, &before); err != nil {
		return err
	}
	at, err := t.put([]byte{0x0f, 0x05, 0xcc}) // syscall; int3
	if err != nil {
		return err
	}
	regs := before
	regs.Rip, regs.Rax, regs.Orig_rax = uint64(at), number, ^uint64(0)
	for i, place := range []*uint64{&regs.Rdi, &regs.Rsi, &regs.Rdx, &regs.R10, &regs.R8}[:len(args)] {
		switch a := args[i].(type) {
		case int:
			*place = uint64(a)
		case string:
			text, err := t.put(append([]byte(a), 0))
			if err != nil {
				return err
			}
			*place = uint64(text)
		}
	}
	if err := syscall.PtraceSetRegs(t.pid, &regs); err != nil {
		return err
	}
	if err := errors.Join(syscall.PtraceCont(t.pid, 0), t.stopped(), syscall.PtraceGetRegs(t.pid, &after)); err != nil {
		return err
	}
	if result := int64(after.Rax); result < 0 {
		return syscall.Errno(-result)
	}
	return syscall.PtraceSetRegs(t.pid, &before)
}

// clockCode has machine code that replaces the vDSO's functions for reading the clock. The new
// code of a function is "ask", an 8-byte number, and then "shift" or "still". "ask" gets the
// time from the kernel. "shift" adds the number to the seconds. "still" sets the seconds to the
// number, so that the clock stands still.
var clockCode = map[string]struct{ ask, shift, still []byte }{
	// mov eax,228; syscall; test edi,edi; je +5; cmp edi,5; jne end; movabs rcx,…
	"__vdso_clock_gettime": {
		ask:   []byte{0xb8, 228, 0, 0, 0, 0x0f, 0x05, 0x85, 0xff, 0x74, 0x05, 0x83, 0xff, 0x05, 0x75, 0, 0x48, 0xb9},
		shift: []byte{0x48, 0x01, 0x0e, 0xc3},                                     // add [rsi],rcx; ret
		still: []byte{0x48, 0x89, 0x0e, 0x48, 0xc7, 0x46, 0x08, 0, 0, 0, 0, 0xc3}, // mov [rsi],rcx; mov qword [rsi+8],0; ret
	},
	// mov eax,96; syscall; test rdi,rdi; je end; movabs rcx,…
	"__vdso_gettimeofday": {
		ask:   []byte{0xb8, 96, 0, 0, 0, 0x0f, 0x05, 0x48, 0x85, 0xff, 0x74, 0, 0x48, 0xb9},
		shift: []byte{0x48, 0x01, 0x0f, 0xc3},
		still: []byte{0x48, 0x89, 0x0f, 0x48, 0xc7, 0x47, 0x08, 0, 0, 0, 0, 0xc3},
	},
	// push rdi; mov eax,201; xor edi,edi; syscall; pop rdi; movabs rcx,…
	"__vdso_time": {
		ask:   []byte{0x57, 0xb8, 201, 0, 0, 0, 0x31, 0xff, 0x0f, 0x05, 0x5f, 0x48, 0xb9},
		shift: []byte{0x48, 0x01, 0xc8, 0x48, 0x85, 0xff, 0x74, 0x03, 0x48, 0x89, 0x07, 0xc3}, // add rax,rcx; test rdi,rdi; je +3; mov [rdi],rax; ret
		still: []byte{0x48, 0x89, 0xc8, 0x48, 0x85, 0xff, 0x74, 0x03, 0x48, 0x89, 0x07, 0xc3},
	},
}

// set replaces the clock of the process.
func (c clock) set(t *tracee) error {
	if c == (clock{}) {
		return nil
	}
	for name, code := range clockCode {
		at, ok := t.symbols[name]
		if !ok {
			return fmt.Errorf("its vDSO has no %s", name)
		}
		seconds, rest := c.shift(), code.shift
		if c.still {
			seconds, rest = c.at, code.still
		}
		text := binary.LittleEndian.AppendUint64(bytes.Clone(code.ask), uint64(seconds))
		if jump := len(code.ask) - 3; text[jump] == 0 { // the jump goes to the final ret
			text[jump] = byte(2 + 8 + len(rest) - 1)
		}
		address, err := t.put(append(text, rest...))
		if err != nil {
			return err
		}
		jump := binary.LittleEndian.AppendUint32([]byte{0xe9}, uint32(address-at-5))
		if _, err := syscall.PtracePokeText(t.pid, at, jump); err != nil {
			return err
		}
	}
	return nil
}
