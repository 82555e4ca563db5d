#!/usr/bin/env bash
# Follows docs/operating/docker.md with the image of DIST: one container with nothing but the
# program, then three nodes with Docker Compose, which restart one after the other under
# load. Starts a Docker daemon of its own. Needs root, docker.io and docker-compose.
set -euo pipefail
if [ "${2:-}" != inside ]; then
  exec unshare --net "$0" "$1" inside # a network of its own, in which all ports are free
fi
ip link set lo up
dist=$(realpath "$1")
here=$(cd "$(dirname "$0")" && pwd)
for tool in dockerd docker docker-compose; do
  command -v $tool >/dev/null || { echo "$tool is missing: apt-get install docker.io docker-compose" >&2; exit 1; }
done
work=$(mktemp -d)
export DOCKER_HOST=unix://$work/socket
dockerd --host "$DOCKER_HOST" --data-root "$work/data" --exec-root "$work/run" --pidfile "$work/pid" \
  --storage-driver vfs --bridge none --iptables=false >"$work/log" 2>&1 &
daemon=$!
compose=(docker-compose --project-name diarchytest --file "$work/compose/compose.yaml")
end() {
  "${compose[@]}" down --volumes >/dev/null 2>&1 || true
  kill $daemon && wait $daemon || true
  rm -rf --one-file-system "$work"
}
trap end EXIT
until docker version >/dev/null 2>&1; do
  kill -0 $daemon 2>/dev/null || { tail "$work/log" >&2; exit 1; }
  sleep 0.2
done

step() { echo "== $*"; }
step one container
image=$(docker load --input "$dist"/diarchy-*-linux-"$(dpkg --print-architecture)".image.tar | sed -n 's/^Loaded image: //p')
docker run --detach --rm --read-only --network none --name one "$image"
docker exec one diarchy ready --wait
docker exec one diarchy kv put greeting hello
docker stop one

step three nodes
cp -r "$here/../../deploy/compose" "$work"
mkdir -m 700 "$work/compose/secrets"
for secret in gossip.key token; do docker run --rm --network none "$image" keygen >"$work/compose/secrets/$secret"; done
touch "$work/compose/secrets/signers"
chmod 644 "$work"/compose/secrets/*
export DIARCHY_VERSION=${image#diarchy:}
"${compose[@]}" up --detach
on() { docker exec "diarchytest_$1_1" "${@:2}"; }
on n1 diarchy ready --wait --timeout 1m

step restart one after the other, with new addresses, under load
( i=0; while [ ! -e "$work/enough" ]; do i=$((i + 1)); on n1 diarchy kv put count $i >/dev/null || on n2 diarchy kv put count $i >/dev/null || echo $i >>"$work/failed"; done; echo $i >"$work/count" ) 2>"$work/errors" &
load=$!
for n in n1 n2 n3; do
  "${compose[@]}" up --detach --no-deps --force-recreate $n
  on $n diarchy ready --for restart --wait --timeout 1m
done
touch "$work/enough"
wait $load
[ ! -e "$work/failed" ] || { cat "$work/errors" >&2; exit 1; }
[ "$(on n3 diarchy kv get count)" = "$(cat "$work/count")" ]
echo "the image works; $(cat "$work/count") writes during the restarts"
