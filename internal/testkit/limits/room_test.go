package limits

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

var roomCases = map[string]limitCase{
	"the state of a group": {agent: func(r *row, a *agent) {
		status, err := a.grpc().GroupStatus(r.Context(), &pb.GroupStatusRequest{Group: "kv"})
		r.works("status", err)
		r.within("the default quota", int(status.Usage.Quota), r.n, r.n)
		const room = 100_000
		quota := int64(len("small")+len("value")+len("k")) + 2*kv.ItemOverhead + room
		eventually.NoError(r, "set the quota", func() error {
			return errorOf(a.grpc().SetQuota(r.Context(), &pb.SetQuotaRequest{Group: "kv", Quota: quota}))
		})
		r.works("at the limit", a.put("k", zeros[:room]))
		r.refused("past the limit", a.put("k", zeros[:room+1]))
		r.flood("10 times the limit", 100, func() error { return a.apart().put("k", zeros[:megabyte]) })
	}},
	"a node's reserve of memory": {agent: func(r *row, a *agent) {
		var taken atomic.Int64
		atOnce(32, 32, func(writer int) {
			p := a.apart()
			for i, refusals := 0, 0; refusals < 4 && !r.Failed(); i++ {
				err := p.put(fmt.Sprint("k", writer, "/", i), zeros[:megabyte])
				if err == nil {
					taken.Add(megabyte)
				}
				if err == nil || codeOf(err) == pb.CodeBusy {
					continue
				}
				refusals++
				if r.refused("a put", err); !r.Failed() {
					r.within("the reserve", reserveIn(err), memoryLimit/r.n-1<<20, memoryLimit/r.n+1<<20)
				}
			}
		})
		r.within("the bytes that the node has taken", int(taken.Load()), memoryLimit/4, memoryLimit)
		r.works("a read", errorOf(a.http("GET", keys+"/small", nil)))
		r.works("delete", patiently(func() error { return errorOf(a.http("DELETE", keys+"?prefix=k&timeout=1m", nil)) }))
	}},
	"a node's reserve of disk": {why: "only root can make a small disk", bubble: func(r *row) {
		n := startNode(r, newKV)
		put := func(free int) error {
			n.disk.Space(int64(free))
			time.Sleep(time.Minute)
			return n.put("k", nil)
		}
		const logs = 4 << 20 // at most, with what they add to the reserve
		n.disk.Space(1 << 30)
		n.disk.Put("filler", make([]byte, 4*r.n)) // a small disk has a smaller reserve
		r.works("at the limit", put(r.n+logs))
		r.refused("past the limit", put(r.n-1))
		r.refused("far past the limit", put(r.n/30))
		r.works("delete", errorOf(n.http("DELETE", keys+"/k", nil)))
		r.works("with room again", put(r.n+logs))
	}},
	"a node's reserve of file descriptors": {agent: func(r *row, a *agent) {
		const limit = 280
		a.stop()
		a.start(fmt.Sprintf("ulimit -n %d &&", limit))
		var err error
		for i := 0; err == nil && i < limit; i++ {
			err = a.create(fmt.Sprint("g", i), nil)
		}
		if r.refused("a new group", err); !r.Failed() && !strings.Contains(err.Error(), fmt.Sprintf("keeps %d in reserve", limit/r.n)) {
			r.Errorf("another reserve than in the table: %v", err)
		}
		for range limit {
			a.connect()
		}
		late := a.apart()
		for range 40 { // the log needs new files
			r.works("a write beside as many connections as descriptors", late.put("k", zeros[:megabyte]))
		}
	}},
}

var reserve = regexp.MustCompile(`needs ([\d.]+) MiB in reserve`)

// reserveIn returns the bytes that the error no_room names, or 0.
func reserveIn(err error) int {
	m := reserve.FindStringSubmatch(err.Error())
	if m == nil {
		return 0
	}
	mib, _ := strconv.ParseFloat(m[1], 64)
	return int(mib * (1 << 20))
}
