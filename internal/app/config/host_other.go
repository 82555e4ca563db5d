//go:build !linux

package config

import "net"

// HostAddrs lists this machine's addresses. It cannot tell which are temporary.
func HostAddrs() ([]HostAddr, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var out []HostAddr
	for _, i := range interfaces {
		addrs, err := i.Addrs()
		if err != nil {
			return nil, err
		}
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok {
				out = append(out, HostAddr{IP: n.IP, Idle: i.Flags&net.FlagRunning == 0})
			}
		}
	}
	return out, nil
}

// isMountedReadOnly is for containers, which run on Linux.
func isMountedReadOnly(string) bool { return false }
