package diarchy

import "embed"

// Source is the part of this module's source code that a plugin and its tests import.
// 'diarchy plugin new' copies it into projects that cannot download the module. Programs
// that do not use Source do not contain it.
//
//go:embed go.mod go.sum LICENSE
//go:embed fsm/*.go fsm/fsmtest/*.go fsm/kv/*.go fsm/sqlite/*.go fsm/typed/*.go
//go:embed fsm/sqlite/internal/conn/*.go fsm/sqlite/internal/format/*.go fsm/sqlite/internal/guard/*.go fsm/sqlite/internal/store/*.go
//go:embed framework/*.go framework/internal/*/*.go framework/replica/*.go framework/replica/internal/*/*.go
//go:embed framework/catalogue/*.go framework/engine/*.go framework/enginekit/*.go framework/eras/*.go framework/health/*.go
//go:embed framework/nodetest/*.go framework/peer/*.go framework/peerpb/*.go framework/plan/*.go framework/programs/*.go
//go:embed framework/service/*.go framework/streamnet/*.go
//go:embed client/*.go client/clientpb/*.go internal/protocol/*/*.go
//go:embed plugins/fsmpb/*.go plugins/internal/wire/*.go plugins/plugintest/*.go plugins/sdk/*.go
//go:embed storage/*.go storage/internal/optional/*.go storage/journal/*.go storage/memfs/*.go
//go:embed raftengine/*.go raftengine/internal/*/*.go
//go:embed vsrengine/*.go vsrengine/journal/*.go vsrengine/journal/memfs/*.go vsrengine/vsr/*.go vsrengine/wire/*.go
//go:embed internal/base/certs/*.go internal/base/flow/*/*.go internal/base/hlog/*.go internal/base/text/rewind/*.go internal/base/text/bytesize/*.go
//go:embed internal/base/files/diskspace/*.go internal/base/files/durable/*.go internal/base/files/filehash/*.go internal/base/files/filelock/*.go internal/base/files/textfile/*.go
//go:embed internal/base/system/memlimit/*.go internal/base/system/neterr/*.go internal/base/system/race/*.go internal/invariants/*.go internal/lab/inprocess/*.go internal/level/*.go internal/machine/*/*.go
//go:embed clustertest/*.go internal/testkit/eventually/*.go internal/testkit/memnet/*.go internal/testkit/noderig/*.go internal/testkit/onethread/*.go
//go:embed server/*.go server/internal/*/*.go server/page/*.go server/page/*.html server/page/*.css server/page/*.js
//go:embed internal/base/system/loopback/*.go internal/base/system/offspring/*.go internal/base/text/display/*.go
var Source embed.FS
