#!/bin/sh
# Makes the module in the current directory, a copy of a released commit, use approved versions only.
# Run it before any go command that loads the module. It downloads nothing.
#
# The releases up to f104e0dc require hashicorp/raft v1.8.0, which is not approved. v1.7.3 needs
# an older go-metrics, and so an older memberlist. Build such a release with the tag hashicorpmetrics:
# it expects the metrics of these libraries in hashicorp/go-metrics.
set -eu
grep -q 'github.com/hashicorp/raft v1\.8\.0' go.mod || exit 0
go mod edit -require github.com/hashicorp/raft@v1.7.3 -require github.com/hashicorp/memberlist@v0.6.0 \
  -require github.com/hashicorp/go-metrics@v0.6.0
others=$(grep -vE '^github.com/hashicorp/(raft|memberlist|go-metrics) ' go.sum)
LC_ALL=C sort > go.sum <<END
$others
github.com/hashicorp/go-metrics v0.6.0 h1:+kjWqHRH2HxAocneVfB/BI6EeWUUHyPhyQZozMT8Ed4=
github.com/hashicorp/go-metrics v0.6.0/go.mod h1:0B52B5pZ7+qm5Zhzs8Fygr87isvmUgr0Zv9rmJ9qsnQ=
github.com/hashicorp/memberlist v0.6.0 h1:hhVDLQUzWkLaitLLSrxLLqSD2l2+qiOz1DMr5zb9EQQ=
github.com/hashicorp/memberlist v0.6.0/go.mod h1:a2lqh8KICpm8JibWOmuld7DaA+9QU1YcUtTTTMAtt/M=
github.com/hashicorp/raft v1.7.3 h1:DxpEqZJysHN0wK+fviai5mFcSYsCkNpFUl1xpAW8Rbo=
github.com/hashicorp/raft v1.7.3/go.mod h1:DfvCGFxpAUPE0L4Uc8JLlTPtc3GzSbdH0MTJCLgnmJQ=
END
