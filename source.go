package diarchy

import "embed"

// Source is the part of this module's source code that a plugin and its tests import.
// 'diarchy plugin new' copies it into projects that cannot download the module. Programs
// that do not use Source do not contain it.
//
//go:embed go.mod go.sum LICENSE
//go:embed fsm/*.go fsm/fsmtest/*.go internal/census/*.go internal/script/*.go framework/*.go framework/nodetest/*.go framework/peerpb/*.go
//go:embed framework/engine/*.go framework/enginekit/*.go framework/eras/*.go framework/streamnet/*.go framework/service/*.go framework/catalogue/*.go framework/health/*.go framework/plan/*.go framework/peer/*.go framework/replica/*.go
//go:embed plugins/fsmpb/*.go plugins/internal/wire/*.go plugins/plugintest/*.go plugins/sdk/*.go
//go:embed storage/*.go storage/internal/optional/*.go storage/journal/*.go storage/memfs/*.go
//go:embed raftengine/*.go raftengine/internal/*/*.go vsrengine/*.go vsrengine/journal/*.go vsrengine/journal/memfs/*.go vsrengine/vsr/*.go vsrengine/wire/*.go
//go:embed internal/callers/*.go internal/certs/*.go internal/crowd/*.go internal/files/diskspace/*.go internal/files/durable/*.go internal/files/filelock/*.go internal/finetimer/*.go internal/hlog/*.go internal/lab/inprocess/*.go internal/level/*.go internal/notify/*.go internal/memlimit/*.go internal/pipeline/*.go internal/portion/*.go internal/race/*.go internal/recent/*.go internal/files/textfile/*.go internal/bytesize/*.go
var Source embed.FS
