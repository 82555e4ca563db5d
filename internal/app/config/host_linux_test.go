package config

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func netlinkAttr(kind uint16, value []byte) []byte {
	b, _ := binary.Append(nil, binary.NativeEndian, unix.RtAttr{Len: uint16(unix.SizeofRtAttr + len(value)), Type: kind})
	return append(append(b, value...), make([]byte, -len(value)&3)...)
}

func netlinkMessage(kind uint16, header any, attrs ...[]byte) syscall.NetlinkMessage {
	b, _ := binary.Append(nil, binary.NativeEndian, header)
	for _, a := range attrs {
		b = append(b, a...)
	}
	return syscall.NetlinkMessage{Header: syscall.NlMsghdr{Type: kind}, Data: b}
}

func TestIdleAndTemporaryAddresses(t *testing.T) {
	link := func(index int32, flags uint32, attrs ...[]byte) syscall.NetlinkMessage {
		return netlinkMessage(unix.RTM_NEWLINK, unix.IfInfomsg{Index: index, Flags: unix.IFF_UP | flags}, attrs...)
	}
	bridge := netlinkAttr(unix.IFLA_LINKINFO, netlinkAttr(unix.IFLA_INFO_KIND, []byte("bridge\x00")))
	idle := idleLinks([]syscall.NetlinkMessage{
		link(1, unix.IFF_LOWER_UP, netlinkAttr(unix.IFLA_MASTER, binary.NativeEndian.AppendUint32(nil, 3))),
		link(2, 0), link(3, unix.IFF_LOWER_UP, bridge), link(4, unix.IFF_LOWER_UP, bridge),
	})
	for _, row := range []struct {
		ip              string
		link            uint32
		flags           uint8
		idle, temporary bool
	}{
		{ip: "10.0.0.1", link: 1, flags: unix.IFA_F_SECONDARY},
		{ip: "fd00::1", link: 1, flags: unix.IFA_F_TEMPORARY, temporary: true},
		{ip: "10.0.0.2", link: 2, idle: true},
		{ip: "fd00::3", link: 3},
		{ip: "10.0.0.4", link: 4, idle: true},
	} {
		ip := netip.MustParseAddr(row.ip)
		header := unix.IfAddrmsg{Family: unix.AF_INET6, Flags: row.flags, Index: row.link}
		attrs := [][]byte{netlinkAttr(unix.IFA_ADDRESS, ip.AsSlice())}
		if ip.Is4() {
			header.Family = unix.AF_INET
			attrs = [][]byte{netlinkAttr(unix.IFA_ADDRESS, []byte{10, 9, 9, 9}), netlinkAttr(unix.IFA_LOCAL, ip.AsSlice())}
		}
		got := parseAddrs([]syscall.NetlinkMessage{netlinkMessage(unix.RTM_NEWADDR, header, attrs...)}, idle)
		if want := []HostAddr{{ip.AsSlice(), row.idle, row.temporary}}; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestHostAddrsAreThoseOfPackageNet(t *testing.T) {
	want, err := net.InterfaceAddrs()
	if err != nil {
		t.Skip(err)
	}
	got, err := HostAddrs()
	for _, a := range want {
		if n, ok := a.(*net.IPNet); ok && !hasAddr(got, n.IP) {
			t.Errorf("%v (%v) lacks %s", got, err, n.IP)
		}
	}
}
