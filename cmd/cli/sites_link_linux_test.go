package cli

import (
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// siteRoundTrip is that of the link between two sites.
const siteRoundTrip = 80 * time.Millisecond

// twoNamespaces puts each site into a network namespace. The test reaches both at once through a bridge, whose ports are
// isolated from each other. The sites' own packets pass through TUN devices and the test, because a kernel may lack netem.
func twoNamespaces(r *reader) (subnet string, prefixes [2]string, cut *atomic.Bool) {
	if _, err := exec.LookPath("bridge"); err != nil || os.Geteuid() != 0 {
		r.t.Skip("needs root and iproute2")
	}
	id := fmt.Sprint("dst", os.Getpid()%100000)
	subnet = fmt.Sprintf("198.19.%d.", os.Getpid()%256) // reserved for network tests
	var carrying sync.WaitGroup
	r.t.Cleanup(func() {
		carrying.Wait()
		_ = exec.Command("sh", "-c", fmt.Sprintf("ip netns del %[1]se; ip netns del %[1]sw; ip link del %[1]s", id)).Run()
	})
	script := fmt.Sprintf("ip link add %[1]s type bridge; ip addr add %[2]s254/24 dev %[1]s; ip link set %[1]s up\n", id, subnet)
	var ends [2]*os.File
	for i, ns := range []string{id + "e", id + "w"} {
		prefixes[i], ends[i] = "ip netns exec "+ns, newTUN(r, ns+"t")
		script += fmt.Sprintf(`ip netns add %[1]s; ip link add %[1]s type veth peer name eth0 netns %[1]s
			ip link set %[1]s master %[2]s up; bridge link set dev %[1]s isolated on; ip link set %[1]st netns %[1]s
			ip -n %[1]s link set eth0 up; ip -n %[1]s link set lo up; ip -n %[1]s link set %[1]st txqueuelen 10000 up
			`, ns, id)
		for n := range 3 {
			script += fmt.Sprintf("ip -n %[1]s addr add %[2]s%[3]d/24 dev eth0; ip -n %[1]s route add %[2]s%[4]d dev %[1]st\n",
				ns, subnet, 3*i+n+1, 3*(1-i)+n+1)
		}
	}
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		r.t.Skipf("no network namespaces here: %v: %s", err, out)
	}
	cut = new(atomic.Bool)
	carrying.Go(func() { carry(ends[0], ends[1], cut) })
	carrying.Go(func() { carry(ends[1], ends[0], cut) })
	return subnet, prefixes, cut
}

// newTUN makes a device, which ends with the test.
func newTUN(r *reader, name string) *os.File {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		r.t.Skipf("no TUN devices here: %v", err)
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	device := os.NewFile(uintptr(fd), name) // only now can it be polled
	r.t.Cleanup(func() { _ = device.Close() })
	if err != nil {
		r.t.Skipf("no TUN devices here: %v", err)
	}
	return device
}

// carry is one direction of the link, until its device is closed. A cut also loses the packets that are on their way.
func carry(from, to *os.File, cut *atomic.Bool) {
	type packet struct {
		due   time.Time
		bytes []byte
	}
	onTheWay := make(chan packet, 1<<14)
	go func() {
		defer close(onTheWay)
		for buf := make([]byte, 1<<16); ; {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			onTheWay <- packet{time.Now().Add(siteRoundTrip / 2), append([]byte(nil), buf[:n]...)}
		}
	}()
	for p := range onTheWay {
		if time.Sleep(time.Until(p.due)); !cut.Load() {
			_, _ = to.Write(p.bytes) // a packet may be lost
		}
	}
}
