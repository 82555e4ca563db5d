package member

import (
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
)

// memory implements framework.NodeConfig.Memory.
func memory() service.Room {
	r := memlimit.Measure()
	return service.Room{Limit: r.Name, Size: r.Bytes, Free: r.Free, Reserve: r.Reserve, ForSnapshots: r.ForSnapshots}
}
