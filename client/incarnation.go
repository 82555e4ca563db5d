package client

import (
	"errors"
	"strings"
)

// After a failover, the old site may still acknowledge writes, which are then lost. So every request names the latest
// incarnation of the cluster that the client has seen, and nodes of an earlier one refuse it. That does not cover calls
// and streams that were already open, so the client checks their answers.

var errFailover = errors.New("the cluster has failed over or was recovered meanwhile")

// incarnation returns the client's value of pb.IncarnationHeader.
func (c *Client) incarnation() string {
	if latest := c.latest.Load(); latest != nil {
		return *latest
	}
	return ""
}

// isCurrent reports whether a node that has accepted or named an incarnation may still be used.
func (c *Client) isCurrent(incarnation string) bool {
	latest := c.incarnation()
	return latest == "" || latest == incarnation
}

// noteIncarnation takes the incarnations of a request and of an answer to it. It reports whether the answer may be used.
func (c *Client) noteIncarnation(asked, answered string) bool {
	if answered > c.incarnation() {
		c.mu.Lock()
		if answered > c.incarnation() && strings.HasPrefix(answered, c.cluster) {
			c.latest.Store(new(answered))
		}
		c.mu.Unlock()
	}
	return c.isCurrent(asked) || c.isCurrent(answered)
}
