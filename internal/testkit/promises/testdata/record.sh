#!/bin/sh
# Adds a release, a commit or a tag, to releases.txt, and makes five archives of it:
#   source-RELEASE.tar.zst   the SDK of plugins, and a plugin that uses it
#   sdks-RELEASE.tar.zst     its packages for Python and TypeScript, with programs that use them
#   data-RELEASE.tar.zst     what its node, its continuous backup and its `snapshot save` store
#   sql-RELEASE.tar.zst      the same of machines on SQLite, and a deployed program: see record-sql.sh
#   cluster-RELEASE.tar.zst  three nodes that were killed under load: see record-cluster.sh
# It builds the release, unless PROGRAM is its diarchy program. It needs ports 27460 to 27462 of the loopback address.
set -eu
release=${1:?usage: record.sh RELEASE [PROGRAM]} program=${2:+$(realpath "$2")}
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
node=
trap 'if [ "$node" ]; then kill "$node" || true; fi; git -C "$here" worktree remove --force "$work/source"; rm -rf "$work"' EXIT
git -C "$here" worktree add --detach "$work/source" "$release"
cd "$work/source"
sdk='(fsm|internal/(base/flow/pipeline|machine/(exactjson|outcome|portion))|plugins/(fsmpb|internal/wire|sdk))/[^/]*\.go'
programs='examples/counter/[^/]*\.go'
git archive "$release^{tree}" $(git ls-files | grep -E "^$programs$"; git ls-files | grep -E "^$sdk$" | grep -v _test) |
  zstd -19 -qfo "$here/source-$release.tar.zst"
git archive "$release^{tree}" examples/python-queue examples/typescript-queue sdks/python/src sdks/python/launcher.py sdks/python/tests/driver.py \
  sdks/typescript/src sdks/typescript/package.json sdks/typescript/tsconfig.json sdks/typescript/test/driver.ts |
  zstd -19 -qfo "$here/sdks-$release.tar.zst"
if [ "$program" ]; then cp "$program" "$work/diarchy"; else CGO_ENABLED=0 go build -o "$work/diarchy" ./cmd/diarchy; fi
mkdir -p "$work/released/backups"
cd "$work/released"

cat > groups.hcl <<'END'
backup {
  schedule   = "0 3 1 1 *"
  to         = "backups"
  continuous = true
}
group "raft-wal" {
  engine   = "raft"
  machine  = "builtin:kv"
  replicas = 1
  options  = { log_store = "wal", trailing_logs = "4" }
}
group "raft-boltdb" {
  engine   = "raft"
  machine  = "builtin:kv"
  replicas = 1
  options  = { log_store = "boltdb", trailing_logs = "4" }
}
group "raft-packed" {
  engine   = "raft"
  machine  = "builtin:kv"
  replicas = 1
  options  = { packed = "true" }
}
group "vsr" {
  engine   = "vsr"
  machine  = "builtin:kv"
  replicas = 1
}
END

export DIARCHY_ADDR=127.0.0.1:27462
"$work/diarchy" agent -c groups.hcl --name n1 --data-dir data --gossip-bootstrap-expect 1 --gossip-timing local \
  --gossip-bind 127.0.0.1:27460 --peer-bind 127.0.0.1:27461 --client-bind $DIARCHY_ADDR --snapshot-entries 10 &
node=$!
until curl -sf "http://$DIARCHY_ADDR/readyz"; do sleep 0.2; done

session=000102030405060708090a0b0c0d0e0f
for group in raft-wal raft-boltdb raft-packed vsr; do
  # With so short a log, the continuous backup would have a gap if it started after the writes.
  until "$work/diarchy" backup list -c groups.hcl | grep -q "^$group  *its creation"; do sleep 0.2; done
  of="http://$DIARCHY_ADDR/v1/groups/$group"
  curl -sfX PUT "$of/sessions/$session"
  curl -sfX PUT -H "Diarchy-Session: $session" -H 'Diarchy-Seq: 1' -d once "$of/kv/retried"
  for i in $(seq 10 39); do curl -sfX PUT -d "value $i" "$of/kv/key-$i"; done
  # Of what follows some is in the log alone.
  until "$work/diarchy" group status "$group" -o json | grep -q '"snapshot": *"\?[1-9]'; do sleep 0.2; done
  curl -sfX PUT -d changed "$of/kv/key-10"
  curl -sfX DELETE "$of/kv/key-11"
  curl -sfX PUT -H "Diarchy-Session: $session" -H 'Diarchy-Seq: 2' -d twice "$of/kv/retried"
done
"$work/diarchy" group snapshot save vsr backup

# A group in its second era. Its snapshot has a lock that is held, and a call that waits for that lock.
"$work/diarchy" group create switched --engine raft --machine builtin:kv --replicas 1
of="http://$DIARCHY_ADDR/v1/groups/switched"
waiter=101112131415161718191a1b1c1d1e1f
curl -sfX PUT "$of/sessions/$session?ttl=24h"
curl -sfX PUT "$of/sessions/$waiter?ttl=24h"
curl -sfX PUT -H "Diarchy-Session: $session" -H 'Diarchy-Seq: 1' -d holder "$of/kv/lock?hold=lock"
curl -sX PUT -H "Diarchy-Session: $waiter" -H 'Diarchy-Seq: 1' -d waiter "$of/kv/lock?hold=lock&wait=1s" | grep '"waiting"'
"$work/diarchy" group engine switched vsr
curl -sfX PUT -H "Diarchy-Session: $session" -H 'Diarchy-Seq: 2' -d holder "$of/kv/owned?hold=session"
until [ "$("$work/diarchy" backup list -c groups.hcl | grep -c 'its creation')" -ge 5 ]; do sleep 1; done
kill $node
wait $node
node=
tar --sort=name --owner=0 --group=0 --numeric-owner -cf - . | zstd -19 -qfo "$here/data-$release.tar.zst"

"$here/record-sql.sh" "$release" "$work/diarchy"
"$here/record-cluster.sh" "$release" "$work/diarchy"
grep -qxF "$release" "$here/releases.txt" || echo "$release" >> "$here/releases.txt"
