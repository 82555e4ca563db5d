#!/usr/bin/env bash
# Follows docs/operating/packages.md on a fresh Debian: installs the package of DIST, runs the
# service's command as its user, upgrades, removes and purges. Needs root and debootstrap.
set -euo pipefail
dist=$(realpath "$1")
command -v debootstrap >/dev/null || { echo "debootstrap is missing: apt-get install debootstrap" >&2; exit 1; }
root=$(mktemp -d)
trap 'rm -rf --one-file-system "$root"' EXIT

debootstrap --variant=minbase --include=adduser stable "$root/fresh" >"$root/log" || { tail "$root/log" >&2; exit 1; }
mkdir "$root/fresh/dist"
cp "$dist"/diarchy-*-linux-"$(dpkg --print-architecture)".deb "$root/fresh/dist/diarchy.deb"

# A network of its own, in which the default ports are free. All processes end with it.
unshare --net --mount --pid --fork --kill-child --mount-proc="$root/fresh/proc" \
  sh -c 'ip link set lo up && exec chroot "$0" bash -euo pipefail -s' "$root/fresh" <<'INSIDE'
export LC_ALL=C DEBIAN_FRONTEND=noninteractive
export DIARCHY_CA_FILE=/etc/diarchy/local/ca.pem DIARCHY_TOKEN_FILE=/etc/diarchy/local/token
step() { echo "== $*"; }
run() { # the service's command, as its user, while the given command runs
  local unit=/usr/lib/systemd/system/diarchy.service
  # shellcheck disable=SC2046
  setpriv --reuid "$(sed -n 's/^User=//p' $unit)" --regid diarchy --clear-groups $(sed -n 's/^ExecStart=//p' $unit) >/tmp/log 2>&1 &
  local node=$!
  if ! { diarchy ready --wait && "$@"; }; then cat /tmp/log; exit 1; fi
  kill $node
  wait $node
}

step install
dpkg --install /dist/diarchy.deb
diarchy validate /etc/diarchy/node.hcl
run diarchy kv put greeting hello
refused() { ! "$@"; }
run refused env -u DIARCHY_TOKEN_FILE diarchy kv get greeting
refused setpriv --reuid nobody --regid nogroup --clear-groups cat $DIARCHY_TOKEN_FILE
token=$(cat $DIARCHY_TOKEN_FILE)

step upgrade
echo '# changed by the administrator' >>/etc/diarchy/node.hcl
dpkg --install /dist/diarchy.deb
grep -q 'changed by' /etc/diarchy/node.hcl
[ "$(cat $DIARCHY_TOKEN_FILE)" = "$token" ]
[ "$(run diarchy kv get greeting | tail -1)" = hello ]

step remove
dpkg --remove diarchy
[ ! -e /usr/bin/diarchy ]
[ -e /etc/diarchy/node.hcl ]
[ -e /var/lib/diarchy/node.json ]

step purge
dpkg --purge diarchy
[ ! -e /etc/diarchy ]
[ -e /var/lib/diarchy/node.json ]
INSIDE
echo "the Debian package works"
