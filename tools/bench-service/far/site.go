//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	nodesMax       = 5
	mtuMax         = 9000
	insideVariable = "BENCH_FAR_INSIDE"
	favourFD       = 3 // inside, the pipe to favour
)

// No site may get the main thread, which cannot end.
func init() { runtime.LockOSThread() }

// runInside runs this program again in a user namespace, where it may create networks. It has
// no way to the computer's own network from there.
func runInside() error {
	hubs, theirs, err := os.Pipe()
	if err != nil {
		return err
	}
	defer theirs.Close()
	go favour(hubs)
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0], cmd.Env = os.Args[0], append(os.Environ(), insideVariable+"=1")
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = os.Stdout, os.Stderr, []*os.File{theirs}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
		Pdeathsig:   syscall.SIGTERM,
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("create a user namespace (some systems allow that only to root): %w", err)
	}
	go func() { _ = cmd.Process.Signal(<-signals) }()
	return cmd.Wait()
}

// favour raises the priority of the threads whose ids it reads, if the user may do that. Within a
// user namespace not even root may.
func favour(threads *os.File) {
	defer threads.Close()
	for {
		var id int
		if _, err := fmt.Fscanln(threads, &id); err != nil {
			return
		}
		_ = unix.Setpriority(unix.PRIO_PROCESS, id, -20)
	}
}

// ip is the address of the i-th node in every cluster. The range is reserved for benchmarks.
func ip(i int) net.IP { return net.IPv4(198, 18, 0, byte(i+1)).To4() }

// A site is the place of one node: a thread with a network namespace of its own. Processes that
// the thread starts and sockets that it opens are in that namespace.
type site struct {
	work chan func()
	tun  int // the packets to and from other sites
}

func newSite(i, mtu int) (*site, error) {
	s := &site{work: make(chan func()), tun: -1}
	go func() {
		runtime.LockOSThread() // for good, so that the thread ends with the goroutine
		for f := range s.work {
			f()
		}
	}()
	err := s.do(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create a network namespace (some systems allow that only to root): %w", err)
		}
		if s.tun, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0); err != nil {
			return fmt.Errorf("open /dev/net/tun: %w", err)
		}
		return configure(s.tun, ip(i), mtu)
	})
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// configure gives the calling thread's namespace its loopback device and a TUN device.
func configure(tun int, addr net.IP, mtu int) error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	defer unix.Close(socket)
	set := func(fd int, device string, request uint, fill func(*unix.Ifreq)) error {
		r, err := unix.NewIfreq(device)
		if err != nil {
			return err
		}
		fill(r)
		return os.NewSyscallError("set up the device "+device, unix.IoctlIfreq(fd, request, r))
	}
	up := func(r *unix.Ifreq) { r.SetUint16(unix.IFF_UP) }
	return errors.Join(
		set(tun, "far", unix.TUNSETIFF, func(r *unix.Ifreq) { r.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI) }),
		set(socket, "far", unix.SIOCSIFADDR, func(r *unix.Ifreq) { _ = r.SetInet4Addr(addr) }),
		set(socket, "far", unix.SIOCSIFNETMASK, func(r *unix.Ifreq) { _ = r.SetInet4Addr(net.CIDRMask(24, 32)) }),
		set(socket, "far", unix.SIOCSIFMTU, func(r *unix.Ifreq) { r.SetUint32(uint32(mtu)) }),
		set(socket, "far", unix.SIOCSIFFLAGS, up),
		set(socket, "lo", unix.SIOCSIFFLAGS, up),
	)
}

// do calls f on the site's thread.
func (s *site) do(f func() error) error {
	done := make(chan error, 1)
	s.work <- func() { done <- f() }
	return <-done
}

// dial connects from within the site. To the site's own node there is no delay.
func (s *site) dial(ctx context.Context, addr string) (c net.Conn, err error) {
	err = s.do(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, "tcp4", addr)
		return err
	})
	return c, err
}

func (s *site) close() {
	close(s.work)
	if s.tun >= 0 {
		_ = unix.Close(s.tun)
	}
}
