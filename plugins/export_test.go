package plugins

// WithoutControlGroups returns o for a host that has no control groups.
func WithoutControlGroups(o Options) Options {
	o.noGroups = true
	return o
}

// SocketPathMax is the longest path of a Unix socket on this system.
var SocketPathMax = socketPathMax()
