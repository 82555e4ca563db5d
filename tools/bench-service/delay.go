package main

import (
	"context"
	"net"
	"time"
)

// delayed returns an address whose connections lead to addr, with rtt added to each round trip.
// Both services advertise such addresses to their peers, so the same code delays both. It serves
// until the program ends. Without a delay it returns addr.
func delayed(addr string, rtt time.Duration) (string, error) {
	if rtt == 0 {
		return addr, nil
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := new(net.Dialer).Dial("tcp", addr)
			if err != nil { // the node does not listen yet, and its peer will try again
				near.Close()
				continue
			}
			go relay(far, near, rtt/2)
			go relay(near, far, rtt/2)
		}
	}()
	return l.Addr().String(), nil
}

// relay writes what it reads, each piece after the delay. It reads on meanwhile, as a long cable
// does. When "from" ends, it closes "to".
func relay(to, from net.Conn, delay time.Duration) {
	type piece struct {
		due  time.Time
		data []byte
	}
	pieces := make(chan piece, 1024)
	go func() {
		defer to.Close()
		for p := range pieces {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data) // the relay of the other direction notices a broken connection
		}
	}()
	defer close(pieces)
	for buf := make([]byte, 64<<10); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		pieces <- piece{time.Now().Add(delay), append([]byte(nil), buf[:n]...)}
	}
}
