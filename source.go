package diarchy

import "embed"

// The directives below are generated. If one matches no files, run: go run ./internal/testkit/embedlist

// Source is the part of this module's source code that a plugin and its tests import.
// 'diarchy plugin new' copies it into projects that cannot download the module. Programs
// that do not use Source do not contain it. It has no test files.
//
//go:embed go.mod go.sum LICENSE internal/node/page/*.html internal/node/page/*.css internal/node/page/*.js
//go:embed client/*[^t].go client/*[^s]t.go
//go:embed client/clientotel/*[^t].go
//go:embed client/clientpb/*[^t].go client/clientpb/*[^s]t.go
//go:embed clustertest/*[^t].go clustertest/*[^_]test.go
//go:embed framework/*[^t].go framework/*[^s]t.go
//go:embed framework/engine/*[^t].go
//go:embed framework/enginekit/*[^t].go
//go:embed framework/internal/*/*[^t].go framework/internal/*/*[^s]t.go framework/internal/*/*[^e]st.go framework/internal/*/*[^_]test.go
//go:embed framework/nodetest/*[^_]test.go
//go:embed framework/programs/*[^t].go
//go:embed framework/service/*[^t].go framework/service/*[^s]t.go
//go:embed fsm/*[^t].go fsm/*[^s]t.go
//go:embed fsm/fsmtest/*[^t].go fsm/fsmtest/*[^s]t.go fsm/fsmtest/*[^_]test.go
//go:embed fsm/kv/*[^t].go fsm/kv/*[^s]t.go
//go:embed fsm/sqlite/*[^t].go
//go:embed fsm/sqlite/internal/conn/*[^t].go
//go:embed fsm/sqlite/internal/format/*[^t].go
//go:embed fsm/sqlite/internal/guard/*[^t].go
//go:embed fsm/sqlite/internal/store/*[^t].go fsm/sqlite/internal/store/*[^s]t.go
//go:embed fsm/typed/*[^t].go
//go:embed internal/invariants/*[^t].go
//go:embed internal/lab/inprocess/*[^t].go
//go:embed internal/level/*[^t].go
//go:embed internal/machine/*/*[^t].go internal/machine/*/*[^s]t.go internal/machine/*/*[^e]st.go
//go:embed internal/protocol/*/*[^t].go
//go:embed internal/base/certs/*[^t].go
//go:embed internal/base/files/diskspace/*[^t].go
//go:embed internal/base/files/durable/*[^t].go
//go:embed internal/base/files/filehash/*[^t].go
//go:embed internal/base/files/filelock/*[^t].go
//go:embed internal/base/files/glob/*[^t].go
//go:embed internal/base/files/textfile/*[^t].go
//go:embed internal/base/flow/*/*[^t].go internal/base/flow/*/*[^s]t.go
//go:embed internal/base/hlog/*[^t].go
//go:embed internal/base/system/loopback/*[^t].go
//go:embed internal/base/system/memlimit/*[^t].go internal/base/system/memlimit/*[^s]t.go
//go:embed internal/base/system/neterr/*[^t].go
//go:embed internal/base/system/offspring/*[^t].go
//go:embed internal/base/system/race/*[^t].go
//go:embed internal/base/text/bytesize/*[^t].go
//go:embed internal/base/text/display/*[^t].go
//go:embed internal/base/text/exception/*[^t].go
//go:embed internal/base/text/rewind/*[^t].go
//go:embed internal/node/budget/*[^t].go internal/node/budget/*[^s]t.go
//go:embed internal/node/catalogue/*[^t].go internal/node/catalogue/*[^s]t.go
//go:embed internal/node/collectors/*[^t].go
//go:embed internal/node/donor/*[^t].go
//go:embed internal/node/eras/*[^t].go
//go:embed internal/node/health/*[^t].go
//go:embed internal/node/operation/*[^t].go
//go:embed internal/node/peerpb/*[^t].go
//go:embed internal/node/replica/*[^t].go internal/node/replica/*[^s]t.go
//go:embed internal/node/replica/internal/*/*[^t].go internal/node/replica/internal/*/*[^s]t.go internal/node/replica/internal/*/*[^e]st.go
//go:embed internal/node/streamnet/*[^t].go internal/node/streamnet/*[^s]t.go
//go:embed internal/testkit/eventually/*[^t].go
//go:embed internal/testkit/memnet/*[^t].go internal/testkit/memnet/*[^s]t.go
//go:embed internal/testkit/noderig/*[^t].go
//go:embed internal/testkit/onethread/*[^t].go
//go:embed plugins/fsmpb/*[^t].go
//go:embed plugins/internal/wire/*[^t].go plugins/internal/wire/*[^s]t.go
//go:embed plugins/plugintest/*[^_]test.go
//go:embed plugins/sdk/*[^t].go
//go:embed raftengine/*[^t].go raftengine/*[^s]t.go raftengine/*[^t]est.go
//go:embed raftengine/internal/*/*[^t].go raftengine/internal/*/*[^s]t.go
//go:embed raftengine/raftfsm/*[^t].go raftengine/raftfsm/*[^s]t.go
//go:embed server/*[^t].go server/*[^s]t.go
//go:embed server/internal/*/*[^s]t.go
//go:embed internal/node/page/*[^t].go internal/node/page/*[^s]t.go internal/node/page/*[^e]st.go
//go:embed storage/*[^t].go
//go:embed storage/internal/*/*[^t].go
//go:embed storage/journal/*[^t].go storage/journal/*[^s]t.go
//go:embed storage/memfs/*[^t].go storage/memfs/*[^s]t.go
//go:embed storage/sharedlog/*[^t].go storage/sharedlog/*[^s]t.go
//go:embed vsrengine/*[^t].go vsrengine/*[^s]t.go vsrengine/*[^t]est.go
//go:embed vsrengine/vsr/*[^t].go vsrengine/vsr/*[^s]t.go vsrengine/vsr/*[^t]est.go
var Source embed.FS
