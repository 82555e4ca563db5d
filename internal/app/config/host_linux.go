package config

import (
	"bytes"
	"encoding/binary"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// HostAddrs lists this machine's addresses. It asks netlink itself, because package net leaves out the flags of
// addresses and the kinds of interfaces.
func HostAddrs() ([]HostAddr, error) {
	links, err := netlinkDump(unix.RTM_GETLINK)
	if err != nil {
		return nil, err
	}
	addrs, err := netlinkDump(unix.RTM_GETADDR)
	if err != nil {
		return nil, err
	}
	return parseAddrs(addrs, idleLinks(links)), nil
}

func netlinkDump(request int) ([]syscall.NetlinkMessage, error) {
	b, err := syscall.NetlinkRIB(request, unix.AF_UNSPEC)
	if err != nil {
		return nil, os.NewSyscallError("netlink", err)
	}
	return syscall.ParseNetlinkMessage(b)
}

// parseNetlink reads a message of the given type into its fixed header, and returns its attributes. It returns nil for
// any other message.
func parseNetlink(m syscall.NetlinkMessage, kind uint16, header any) map[uint16][]byte {
	if _, err := binary.Decode(m.Data, binary.NativeEndian, header); err != nil || m.Header.Type != kind {
		return nil
	}
	list, _ := syscall.ParseNetlinkRouteAttr(&m) // a malformed message has no attributes
	attrs := map[uint16][]byte{}
	for _, a := range list {
		attrs[a.Attr.Type&^unix.NLA_F_NESTED] = a.Value
	}
	return attrs
}

// idleLinks returns [HostAddr.Idle] by the index of the interface. A bridge that never had a port may report a carrier.
func idleLinks(links []syscall.NetlinkMessage) map[uint32]bool {
	idle, hasPorts := map[uint32]bool{}, map[uint32]bool{}
	var bridges []uint32
	for _, m := range links {
		var link unix.IfInfomsg
		attrs := parseNetlink(m, unix.RTM_NEWLINK, &link)
		if attrs == nil {
			continue
		}
		idle[uint32(link.Index)] = link.Flags&(unix.IFF_LOWER_UP|unix.IFF_RUNNING) == 0
		if master := attrs[unix.IFLA_MASTER]; len(master) == 4 {
			hasPorts[binary.NativeEndian.Uint32(master)] = true
		}
		// The first nested attribute is IFLA_INFO_KIND.
		if info := attrs[unix.IFLA_LINKINFO]; len(info) > unix.SizeofRtAttr && bytes.HasPrefix(info[unix.SizeofRtAttr:], []byte("bridge\x00")) {
			bridges = append(bridges, uint32(link.Index))
		}
	}
	for _, b := range bridges {
		idle[b] = idle[b] || !hasPorts[b]
	}
	return idle
}

func parseAddrs(addrs []syscall.NetlinkMessage, idle map[uint32]bool) (out []HostAddr) {
	for _, m := range addrs {
		var addr unix.IfAddrmsg
		attrs := parseNetlink(m, unix.RTM_NEWADDR, &addr)
		ip := attrs[unix.IFA_LOCAL] // on a point-to-point link, IFA_ADDRESS is the other end
		if ip == nil {
			ip = attrs[unix.IFA_ADDRESS]
		}
		if ip != nil && (addr.Family == unix.AF_INET || addr.Family == unix.AF_INET6) {
			// For IPv4, the same bit means "secondary".
			temporary := addr.Family == unix.AF_INET6 && addr.Flags&unix.IFA_F_TEMPORARY != 0
			out = append(out, HostAddr{IP: bytes.Clone(ip), Idle: idle[addr.Index], Temporary: temporary})
		}
	}
	return out
}

func isMountedReadOnly(file string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(file, &fs) == nil && fs.Flags&unix.ST_RDONLY != 0
}
