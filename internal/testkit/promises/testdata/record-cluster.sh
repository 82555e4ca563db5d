#!/bin/sh
# The part of record.sh that makes cluster-RELEASE.tar.zst: three nodes that were killed under load, n3 first.
#   n1 n2 n3    the nodes' data. From feature level 9 on, it has a backlog in the shared log
#   plugin      the plugin of the groups "halted-raft" and "halted-vsr", which crashes on their last command, and its fix
#   backups     the continuous backup, if the release has one
#   signers     the key of the two builds of the group "deployed", if the release can deploy
#   expected    what the release has answered, for each group:
#     GROUP.sha256    the checksum of the lines "KEY VALUE REVISION" of all keys that begin with "key-"
#     GROUP.session   the revision that the last command of a session got
#     GROUP.load      the result of each command of the load that was acknowledged
# It needs git, curl, zstd, ssh-keygen, /usr/bin/python3 with grpcio, and ports 7471 to 7493 of the loopback address.
# Tests do not draw those, so a node that looks for its recorded peers meets no node of another test.
set -eu
release=${1:?usage: record-cluster.sh RELEASE PROGRAM} diarchy=$(realpath "${2:?}")
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
nodes= writers=
trap 'kill -9 $nodes $writers 2>/dev/null || true; rm -rf "$work"' EXIT
export DIARCHY_ADDR=127.0.0.1:7491 DIARCHY_PYTHON=/usr/bin/python3
groups='raft raft-packed raft-wal raft-boltdb vsr' session=000102030405060708090a0b0c0d0e0f
mkdir -p "$work/released/plugin" "$work/released/expected"
cd "$work/released"

has() { "$diarchy" agent --help | grep -q -- "$1"; }
sum() { sha256sum | cut -d ' ' -f 1; }
await() {
  for _ in $(seq 300); do
    if "$@" > /dev/null 2>&1; then return; fi
    sleep 0.2
  done
  tail -n 20 "$work"/n?.log
  echo "gave up on: $*" >&2
  exit 1
}
# request GROUP METHOD PATH [ARGUMENTS OF CURL] prints the command's number.
request() {
  url="http://$DIARCHY_ADDR/v1/groups/$1/$3" method=$2
  shift 3
  curl -sSf -o /dev/null -w '%header{diarchy-index}\n' -X "$method" "$@" "$url"
}
has_snapshot() { "$diarchy" group status "$1" -o json | grep -q '"snapshot": *"\?[1-9]'; }
is_halted() { [ "$(find n?/groups -name halted.json | wc -l)" -eq "$1" ]; }
is_archived() { "$diarchy" backup list -c "$work/node.hcl" | grep -q "^$1  *its creation"; }
has_failed() { "$diarchy" members | grep -q "^$1 .*failed"; }
has_lines() { [ "$(wc -l < "$1")" -ge "$2" ]; }

for file in counter.py diarchy.py fsm_pb2.py; do git -C "$here" show "$release:examples/python-counter/$file" > plugin/$file; done
sed 's/version = "1"/version = "2"/' plugin/counter.py > plugin/fixed.py
sed -i 's/^        if not name:$/        if name == "crash":\n            __import__("os").abort()\n&/' plugin/counter.py
chmod +x plugin/counter.py plugin/fixed.py
cat > "$work/node.hcl" <<END
plugin "counter" {
  path   = "$PWD/plugin/counter.py"
  sha256 = "$(sum < plugin/counter.py)"
  files  = { "diarchy.py" = "$(sum < plugin/diarchy.py)", "fsm_pb2.py" = "$(sum < plugin/fsm_pb2.py)" }
}
END
if has --backup-continuous; then
  mkdir backups
  printf 'backup {\n schedule = "0 3 1 1 *"\n to = "%s"\n continuous = true\n}\n' "$PWD/backups" >> "$work/node.hcl"
fi
if has --deploy-signers-file; then
  ssh-keygen -q -t ed25519 -N '' -C '' -f "$work/key"
  echo "orders $(cat "$work/key.pub")" > signers
  echo "deploy { signers_file = \"$PWD/signers\" }" >> "$work/node.hcl"
fi

for i in 1 2 3; do
  "$diarchy" agent -c "$work/node.hcl" --name n$i --data-dir n$i --gossip-bootstrap-expect 3 --gossip-timing local \
    --gossip-bind 127.0.0.1:747$i --peer-bind 127.0.0.1:748$i --client-bind 127.0.0.1:749$i \
    --gossip-join 127.0.0.1:7471 --snapshot-entries 40 > "$work/n$i.log" 2>&1 &
  nodes="$nodes $!" n3=$!
done
for i in 1 2 3; do await curl -sf http://127.0.0.1:749$i/readyz; done

await "$diarchy" group create raft --engine raft --option packed=false
"$diarchy" group create raft-packed --engine raft --option packed=true
"$diarchy" group create raft-wal --engine raft --option log_store=wal
"$diarchy" group create raft-boltdb --engine raft --option log_store=boltdb
"$diarchy" group create vsr --engine vsr
if "$diarchy" group --help | grep -q '^  quota '; then "$diarchy" group quota vsr 1GiB; fi
for engine in raft vsr; do
  "$diarchy" group create halted-$engine --engine $engine --machine plugin:counter
  for i in 1 2 3; do "$diarchy" propose halted-$engine "{\"name\":\"apples\",\"by\":$i}"; done
  "$diarchy" propose halted-$engine '{"name":"crash","by":1}' --timeout 1s || true
done
await is_halted 6
if [ -f signers ]; then
  "$diarchy" plugin new orders --dir "$work/orders" --lang python --state sql > /dev/null
  "$diarchy" deploy "$work/orders" --group deployed --engine vsr --key "$work/key"
  "$diarchy" propose deployed '{"add":{"item":"first build","count":7}}'
  echo '# The second build.' >> "$work/orders/machine.py"
  "$diarchy" deploy "$work/orders" --group deployed --key "$work/key"
fi

for group in $groups; do
  if [ -d backups ]; then await is_archived $group; fi
  await request $group PUT sessions/$session
  request $group PUT kv/key-retried -H "Diarchy-Session: $session" -H 'Diarchy-Seq: 1' -d once
  request $group PUT 'kv/key-[10-54]' -d first
  await has_snapshot $group
done > /dev/null

for group in $groups; do
  for i in $(seq 1000 9999); do
    if revision=$(request $group PUT kv/load-$i -d $i 2> /dev/null); then echo "load-$i $i $revision"; fi
    sleep 0.2
  done > expected/$group.load &
  writers="$writers $!"
done
if [ -f signers ]; then
  while "$diarchy" propose deployed '{"add":{"item":"load","count":1}}'; do sleep 0.2; done > expected/deployed.load &
  writers="$writers $!"
fi
for load in $groups; do await has_lines expected/$load.load 5; done
kill -9 $n3
nodes=${nodes% *}
await has_failed n3
for load in expected/*.load; do await has_lines "$load" $(($(wc -l < "$load") + 5)); done

for group in $groups; do
  request $group PUT kv/key-10 -d changed
  request $group DELETE kv/key-11
  "$diarchy" kv cas key-12 1 refused --group $group 2> /dev/null && exit 1
  "$diarchy" kv cas key-new 0 created --group $group
  request $group PUT kv/key-retried -H "Diarchy-Session: $session" -H 'Diarchy-Seq: 2' -d twice > expected/$group.session
  "$diarchy" kv list --group $group | awk '/^key-/ { print $1, $2, $3 }' | sum > expected/$group.sha256
done > /dev/null
metrics=$(curl -sf "http://$DIARCHY_ADDR/metrics")
kill -9 $nodes
kill $writers
wait
nodes= writers=
if echo "$metrics" | grep '^diarchy_shared_log_writes_total.* 0$'; then exit 1; fi

# Without their zeros, the nodes' logs are close enough to each other for zstd to store them once.
cp -a --sparse=always . "$work/sparse"
tar -C "$work/sparse" --sparse --sort=name --owner=0 --group=0 --numeric-owner --warning=no-file-ignored --exclude=__pycache__ -cf - . |
  zstd -19 --long=26 -qfo "$here/cluster-$release.tar.zst"
