# shellcheck shell=bash
# What .ci/run and .ci/nightly share: stages, a summary of them at the end, and Node.

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# internal/testkit/gate adds the tests that have failed, or were flaky.
export GATE_REPORT=$scratch/report
: >"$GATE_REPORT"
times=
failures=

# stage NAME COMMAND [FUNCTION] runs a line of the shell, and fails if that does. The summary then
# shows the line. With FUNCTION, that runs in its place.
stage() {
  local name=$1 began=$SECONDS result=passed
  echo "=== $name"
  if ! eval "${3:-$2}"; then
    result=FAILED
    failures+="the stage $name has FAILED; repeat it with: $2"$'\n'
  fi
  times+=$(printf '%-18s %-6s %5d s' "$name" $result $((SECONDS - began)))$'\n'
  [ $result = passed ]
}

# finish CODE prints the summary, and exits with CODE if a stage has failed.
finish() {
  printf '\n=== summary, after %d s\n%s' $SECONDS "$times"
  cat "$GATE_REPORT"
  if [ "$failures" ]; then
    printf %s "$failures"
    exit "$1"
  fi
  echo "all stages have passed"
  exit 0
}

# eslint needs Node 20.19, which is newer than Debian 12's. The tests then run on 20, the oldest that the package allows.
install_node() {
  local recent='const [major, minor] = process.versions.node.split("."); process.exit(major * 1000 + +minor < 20019 ? 1 : 0)'
  if ! command -v npm >/dev/null || ! node -e "$recent"; then
    micromamba create -q -y -p "$scratch/node" --override-channels -c conda-forge 'nodejs>=20.19,<21' || return
    PATH=$scratch/node/bin:$PATH
  fi
  make tools-typescript
}

# on_node_24 COMMAND... runs it with that Node first on the PATH.
on_node_24() {
  [ -d "$scratch/node-24" ] || micromamba create -q -y -p "$scratch/node-24" --override-channels -c conda-forge 'nodejs>=24.16,<25' || return
  PATH=$scratch/node-24/bin:$PATH "$@"
}
