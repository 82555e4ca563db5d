#!/bin/sh
# The part of record.sh that makes sql-RELEASE.tar.zst. That has a directory for each language, with
#   machine.*   the source of the machine of `plugin new orders --state sql`
#   data        a node's data, in which the groups "raft" and "vsr" run that machine from a plugin block
#   backups     the node's continuous backup
# In Python the machine is also deployed, to the group "deployed", with the key in the file "signers".
# It needs Node 24.16 on the PATH, /usr/bin/python3 with grpcio, and ssh-keygen.
set -eu
release=${1:?usage: record-sql.sh RELEASE PROGRAM} diarchy=${2:?}
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
node=
trap 'if [ "$node" ]; then kill "$node" || true; fi; rm -rf "$work"' EXIT
export DIARCHY_ADDR=127.0.0.1:27462 DIARCHY_PYTHON=/usr/bin/python3
ln -s "$here/../../../../sdks/typescript/node_modules" "$work/node_modules"
ssh-keygen -q -t ed25519 -N '' -C '' -f "$work/key"

for language in go python typescript; do
  project=$work/$language
  "$diarchy" plugin new orders --dir "$project" --lang $language --state sql
  case $language in
    go) (cd "$project" && CGO_ENABLED=0 go build -o bin/orders .) ;;
    python) "$diarchy" plugin build "$project" --out "$project/bin/orders" ;;
    typescript)
      mkdir "$project/node_modules" && ln -s ../diarchy "$project/node_modules/diarchy"
      "$diarchy" plugin build "$project" --out "$project/bin/orders" ;;
  esac
  mkdir -p "$work/released/$language/backups"
  cd "$work/released/$language"
  if [ $language = go ]; then cp "$project/machine/machine.go" .; else cp "$project"/machine.?? .; fi
  echo "orders $(cat "$work/key.pub")" > signers
  cat > node.hcl <<END
plugin "orders" {
  path   = "$project/bin/orders"
  sha256 = "$(sha256sum < "$project/bin/orders" | cut -d ' ' -f 1)"
}
deploy { signers_file = "signers" }
backup {
  schedule   = "0 3 1 1 *"
  to         = "backups"
  continuous = true
}
END
  "$diarchy" agent -c node.hcl --name n1 --data-dir data --gossip-bootstrap-expect 1 --gossip-timing local \
    --gossip-bind 127.0.0.1:27460 --peer-bind 127.0.0.1:27461 --client-bind $DIARCHY_ADDR --snapshot-entries 10 &
  node=$!
  until curl -sf "http://$DIARCHY_ADDR/readyz"; do sleep 0.2; done

  groups='raft vsr'
  for engine in $groups; do "$diarchy" group create "$engine" --engine "$engine" --machine plugin:orders --replicas 1; done
  if [ $language = python ]; then
    "$diarchy" deploy "$project" --group deployed --replicas 1 --key "$work/key"
    groups="$groups deployed"
  fi
  for group in $groups; do
    for i in $(seq 1 20); do "$diarchy" propose "$group" "{\"add\":{\"item\":\"item $((i % 2))\",\"count\":$i}}"; done
    # What follows is in the log and in the database, but in no snapshot.
    until "$diarchy" group status "$group" -o json | grep -q '"snapshot": *"\?[1-9]'; do sleep 0.2; done
    "$diarchy" propose "$group" '{"take":{"item":"item 0","count":3}}'
    until "$diarchy" backup list -c node.hcl | grep -q "^$group .* to 21 "; do sleep 1; done
  done
  kill $node
  wait $node
  node=
  rm node.hcl
done
cd "$work/released"
tar --sort=name --owner=0 --group=0 --numeric-owner -cf - . | zstd -19 -qfo "$here/sql-$release.tar.zst"
