package diarchy

import "embed"

// The directive embed cannot leave files out. So the directories with many tests have patterns for the names that do not end in
// "test": those that do not end in "t", those that end in "t" but not in "st", and so on. Each pattern must match a file, so
// a directory has only those that it needs. TestSourceIsComplete in plugins/scaffold
// names the pattern that a new file lacks.

// Source is the part of this module's source code that a plugin and its tests import.
// 'diarchy plugin new' copies it into projects that cannot download the module. Programs
// that do not use Source do not contain it.
//
//go:embed go.mod go.sum LICENSE
//go:embed fsm/*.go fsm/fsmtest/*.go fsm/sqlite/*.go fsm/sqlite/internal/conn/*.go fsm/sqlite/internal/format/*.go fsm/sqlite/internal/guard/*.go fsm/sqlite/internal/store/*.go
//go:embed fsm/kv/*[^t].go fsm/kv/*[^s]t.go
//go:embed framework/*[^t].go framework/*[^s]t.go
//go:embed framework/[chps]*/*[^t].go framework/[chps]*/*[^s]t.go
//go:embed framework/engine/*.go framework/enginekit/*.go framework/eras/*.go framework/internal/*/*.go framework/nodetest/*.go
//go:embed framework/replica/*[^t].go framework/replica/*[^s]t.go
//go:embed framework/replica/internal/*/*[^t].go framework/replica/internal/*/*[^s]t.go framework/replica/internal/*/*[^e]st.go
//go:embed client/*[^t].go client/*[^s]t.go client/clientpb/*.go internal/protocol/*/*.go
//go:embed plugins/fsmpb/*.go plugins/internal/wire/*.go plugins/plugintest/*.go plugins/sdk/*.go
//go:embed storage/*.go storage/internal/optional/*.go storage/journal/*[^t].go storage/journal/*[^s]t.go storage/memfs/*.go
//go:embed raftengine/*[^t].go raftengine/*[^s]t.go raftengine/*[^t]est.go raftengine/internal/*/*.go
//go:embed vsrengine/*[^t].go vsrengine/*[^s]t.go vsrengine/*[^t]est.go
//go:embed vsrengine/vsr/*[^t].go vsrengine/vsr/*[^s]t.go vsrengine/vsr/*[^t]est.go
//go:embed vsrengine/journal/*.go vsrengine/journal/memfs/*.go vsrengine/wire/*.go
//go:embed internal/base/certs/*.go internal/base/flow/*/*.go internal/base/hlog/*.go internal/base/text/bytesize/*.go
//go:embed internal/base/files/diskspace/*.go internal/base/files/durable/*.go internal/base/files/filehash/*.go internal/base/files/filelock/*.go internal/base/files/textfile/*.go
//go:embed internal/base/system/memlimit/*.go internal/base/system/neterr/*.go internal/base/system/race/*.go internal/invariants/*.go internal/lab/inprocess/*.go internal/level/*.go internal/machine/*/*.go
var Source embed.FS
