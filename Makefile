# make check rewrites only stale generated code. make fix formats.
GO    ?= go
TOOL  := $(GO) tool -modfile=tools/go.mod
# A module of its own, so that importers of this one never see what it needs.
OUTSIDE := examples/engine-etcdraft
OWN    = $(shell git ls-files '*.go' | grep -v '\.pb\.go$$' | grep -v '\.connect\.go$$')

# No target is a file.
.PHONY: $(shell sed -n 's/^\([a-z][a-z-]*\):.*/\1/p' Makefile)

check: lint generated test ## everything that must be green before a commit

help: ## this list
	@awk -F ':.* ## ' '/^[a-z-]+:.* ## / {printf "%-14s %s\n", $$1, $$2}' Makefile

# Compiling is most of a first run. The compiler and the linker need less time if they collect garbage only near
# a limit. The largest package, SQLite, has 750 MB in use. The option is not part of the build cache's keys.
FAST_COMPILER = -toolexec 'env GOGC=off GOMEMLIMIT=1500MiB'

# staticcheck too spends much of its time collecting garbage, unless it may use more memory.
FEWER_COLLECTIONS = GOGC=400 GOMEMLIMIT=6GiB
lint: ## format, vet, staticcheck, shellcheck
	@out=$$(gofmt -l $(OWN)); if [ -n "$$out" ]; then echo "gofmt would change:"; echo "$$out"; exit 1; fi
	$(GO) vet $(FAST_COMPILER) ./...
	$(GO) vet -tags diarchy_simulation ./clustersim/internal/mutexwait
	$(FEWER_COLLECTIONS) $(TOOL) staticcheck ./...
	cd $(OUTSIDE) && $(GO) vet ./... && $(GO) tool -modfile=$(CURDIR)/tools/go.mod staticcheck ./...
	@if command -v shellcheck >/dev/null; then shellcheck -x .ci/*; else echo "shellcheck is not here: the scripts in .ci are not checked"; fi

PYTHON_PROJECTS = examples/python-queue examples/python-reservations internal/app/scaffold/python internal/app/scaffold/python-sql tools/bench-service/apps/python tools/bench-service/wide/python sdks/suite/testdata/ledger
RUFF = --no-cache --config sdks/python/pyproject.toml sdks/python sdks/suite/testdata/applications examples/shop $(PYTHON_PROJECTS)
MYPY = MYPYPATH=sdks/python/src mypy --config-file sdks/python/pyproject.toml --cache-dir bin/mypy
lint-python: ## ruff on the Python package, its example, template and benchmark, and mypy on all but their tests
	ruff format --diff $(RUFF)
	ruff check $(RUFF)
	$(MYPY) sdks/python/src sdks/python/launcher.py sdks/python/libraries.py
	for p in $(PYTHON_PROJECTS); do $(MYPY) --exclude '/test_' $$p || exit 1; done
	MYPYPATH=sdks/python/src mypy --config-file examples/shop/pyproject.toml --cache-dir bin/mypy-shop --exclude '/test_' examples/shop

TYPESCRIPT = sdks/typescript $(wildcard examples/typescript-queue internal/app/scaffold/typescript internal/app/scaffold/typescript-sql) tools/bench-service/apps/typescript tools/bench-service/wide/typescript sdks/suite/testdata/applications
NPM_BIN = sdks/typescript/node_modules/.bin
NPM_TOOLS = sdks/typescript/node_modules/.package-lock.json
$(NPM_TOOLS): sdks/typescript/package-lock.json
	cd sdks/typescript && npm ci --ignore-scripts --no-audit --no-fund

tools-typescript: $(NPM_TOOLS) ## install the tools of the TypeScript package; needs Node 20.19 or later, and npm

PRETTIER = $(NPM_BIN)/prettier --config sdks/typescript/package.json --log-level warn $(TYPESCRIPT:%='%/**/*.{ts,js,mjs}') '!**/gen/**'
lint-typescript: $(NPM_TOOLS) ## prettier, tsc and eslint on the TypeScript package, its tests, example, template and benchmark
	$(PRETTIER) --check
	$(NPM_BIN)/tsc -p sdks/typescript
	$(NPM_BIN)/eslint --config sdks/typescript/eslint.config.js --max-warnings 0 $(TYPESCRIPT)

lint-tools: ## the same for the modules under tools/, which need many others
	for m in tools/*/go.mod; do (cd $$(dirname $$m) && $(GO) vet ./... && $(GO) tool -modfile=$(CURDIR)/tools/go.mod staticcheck ./...) || exit 1; done

# One way of compiling for all but the race detector: what one step has built, the next
# need not build again, nor need the tests that build programs.
TESTS = test test-extended test-macos stress test-python test-typescript test-typescript-sql test-long test-race test-race-core test-released test-simulated procedures monitoring
# With -trimpath, all clones share the build cache, and so do the programs that a deploy builds.
COMPILING = lint lint-tools vuln simulate endurance applications $(TESTS)
$(COMPILING): export CGO_ENABLED = 0
$(COMPILING): export GOFLAGS := $(sort $(shell $(GO) env GOFLAGS) -trimpath)

# Tests sync all the time, and they end processes, not machines. So their files and those of
# the go command are in memory, if programs can run from there and 8 GB are free.
MEMORY = $(shell f=$$(mktemp -p /dev/shm 2>/dev/null) && chmod +x $$f && test -x $$f && \
  df -Pk /dev/shm | awk 'END {if ($$4 > 8e6) print "/dev/shm"}'; rm -f $$f)
$(TESTS): export TMPDIR := $(or $(MEMORY),$(TMPDIR))
$(TESTS): export GOTMPDIR := $(if $(MEMORY),,$(GOTMPDIR))

# $(call gate,PACKAGES,FLAGS) is 'go test', but retries a few listed tests: see "Tests" in CONTRIBUTING.md.
# 'make lint' runs vet. Only a package that hangs reaches the time limit, even on one slow core.
gate = $(GO) run ./internal/testkit/gate $(1) -- -vet=off -timeout 60m $(FAST_COMPILER) $(2)

# $(call race,PACKAGES,FLAGS): the race detector cannot do without cgo, but the programs that tests
# build can. With -exec, 'go test' caches no results. A program under the race detector waits for a
# second before it ends, unless told not to.
race = $(if $(shell command -v gcc),CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(call gate,$(1),-race -exec 'env CGO_ENABLED=0' $(2)),\
  $(error the race detector needs gcc))

# Tests say themselves when they run. ONLY='./server ./framework/...' picks packages.
MODULE = github.com/diarchy/diarchy
INSIDE = $(if $(ONLY),$(filter-out ./$(OUTSIDE)%,$(ONLY)),./...)
CHOSEN = $(if $(INSIDE),$(shell $(GO) list -find $(INSIDE))$(if $(filter-out 0,$(.SHELLSTATUS)),$(error cannot list the packages $(INSIDE))))
TEST_FILES = $(wildcard $(patsubst $(MODULE)%,.%/*_test.go,$(CHOSEN))) /dev/null
# The packages with the most test code begin first, so that none is left to run alone at the end.
# Those in SLOW take much longer than their code suggests.
SLOW = ./clustersim ./internal/app/archive
BY_SIZE = $(shell wc -l $(TEST_FILES) | awk 'sub("/[^/]*_test.go$$", "", $$2) {n[$$2] += $$1} END {for (p in n) print n[p], p}' | sort -rn | cut -d ' ' -f 2)
slow-first = $(filter $(SLOW),$(1)) $(filter-out $(SLOW),$(1))
PACKAGES = $(call slow-first,$(BY_SIZE))
# $(call having,RE) are the packages with a line of test code that matches RE.
having = $(or $(filter $(patsubst %/,%,$(dir $(shell grep -lE '$(1)' $(TEST_FILES)))),$(PACKAGES)),$(if $(ONLY),,$(error no test matches $(1))))
# $(call named,RE) are the arguments of 'go test' for the tests whose names go on with RE after "Test".
named = -run '^Test$(1)' $(call having,^func Test$(1))
# $(call run-named,RE,FLAGS) runs those tests, and $(call marked,MARK,FLAGS) the ones with a mark.
run-named = $(call gate,$(call having,^func Test$(1)),-run '^Test$(1)' $(2))
marked = $(call run-named,[A-Za-z0-9_]*_$(1),$(2))
OTHER_MARKS = _long|_alone|_python|_typescript
SKIP_OTHERS = -skip '$(OTHER_MARKS)'

test: ## the quick tests of every package
	$(GO) run $(FAST_COMPILER) -ldflags='-s -w' -exec true ./cmd/diarchy # so that only one of the packages that start it links it
	@$(call gate,$(PACKAGES) $(INSIDE),-p 4 -skip '_extended|$(OTHER_MARKS)|^TestShipped$$')
	@echo "left out: expensive tests and random searches (make test-extended test-simulated), Python and TypeScript (make test-python test-typescript)"

test-extended: ## the gate's other Go tests: the expensive ones, and random searches
	@$(call marked,extended,-p 4 $(SKIP_OTHERS))

stress: ## repeat the gate's Go tests on a busy computer for 30 minutes; STRESS='-time 2m -run TestX' and ONLY narrow it
	@$(GO) run ./internal/testkit/stress $(SKIP_OTHERS) $(STRESS) $(PACKAGES)

# Elsewhere these tests skip themselves if they find no Python. With DIARCHY_PYTHON they fail.
DIARCHY_PYTHON ?= $(shell python3 -I -c 'import grpc' 2>/dev/null && echo python3 || echo /usr/bin/python3)
test-python: ## the quick tests of the Python package; needs grpcio and protobuf, and DIARCHY_PYTHON picks the interpreter
	@DIARCHY_PYTHON='$(DIARCHY_PYTHON)' $(call marked,python,-count=1 -p 2 -skip _long)

# Elsewhere these tests skip themselves until the package's node_modules are there.
test-typescript: $(NPM_TOOLS) ## the quick tests of the TypeScript package
	cd sdks/typescript && npm test
	@$(call marked,typescript,-count=1 -p 2 -skip _long)
	@$(NODE_HAS_SQL) || echo "left out: TypeScript's machines on SQLite, which need Node 24.16 (make test-typescript-sql)"

# Elsewhere these tests skip themselves on an older Node. Their names have SQL in them.
NODE_HAS_SQL = (cd sdks/typescript && node --import tsx -e 'import("./src/plugin/sql/native.ts").then(m => process.exit(+!m.supportsSql()))')
SQL_SKIP ?= _long
test-typescript-sql: $(NPM_TOOLS) ## the part of that which needs Node 24.16; SQL_SKIP= adds the long tests
	@$(NODE_HAS_SQL) || { echo "this needs Node 24.16 or later on the PATH"; exit 1; }
	cd sdks/typescript && node --import tsx --test --test-reporter spec test/sql.test.ts
	@$(call run-named,[A-Za-z0-9_]*SQL[A-Za-z0-9_]*_typescript,-count=1 $(if $(SQL_SKIP),-skip '$(SQL_SKIP)'))

nightly: ## all that .ci/run leaves out; goes on where it last stopped; ONLY='./server ./framework/...' picks packages
	@ONLY='$(ONLY)' .ci/nightly

nightly-status: ## the last commit on which each of its stages passed
	@ONLY= .ci/nightly status

# Our own code on the path of every command. vsrengine takes longer than all these, so only test-race has it.
CORE = ./server ./client ./internal/node/replica ./framework/internal/peer ./internal/node/eras ./internal/node/streamnet
test-race-core: ## the quick tests of a few packages under the race detector
	@$(call race,$(CORE),-p 3 -skip '_extended|$(OTHER_MARKS)')

test-race: ## all tests under the race detector
	@$(call race,$(filter-out $(foreach p,$(call having,^//test:norace),$(p) $(p)/%),$(PACKAGES)),-p 3 -skip _alone)

test-long: ## the Go tests that are too slow for the gate
	@failed=0; $(call marked,long) || failed=1; \
	$(call gate,$(if $(filter ./$(OUTSIDE)% ./examples/... ./...,$(or $(ONLY),./...)),-C $(OUTSIDE) ./...)) || failed=1; \
	$(call marked,alone,-p 1) && exit $$failed

test-released: ## the plugins of all releases, and the programs and nodes of the previous one
	@$(call run-named,Released[A-Za-z0-9]*_long,-p 4)
	@$(call marked,releases,-long -short)

SIMULATED = -count=1 -v -run '^TestShipped$$'
test-simulated: ## whole clusters in simulated time, always the same 34 seeds; three of them must repeat exactly
	@CLUSTERSIM='$(strip seeds=1-34 verify=3 $(CLUSTERSIM))' $(call gate,$(filter ./clustersim,$(PACKAGES)),$(SIMULATED))

simulate: ## new seeds for ten minutes, from where it last stopped; CLUSTERSIM='time=2h workers=4' changes that
	CLUSTERSIM='time=10m "dir=$(CURDIR)/bin/simulate" $(CLUSTERSIM)' $(GO) test -vet=off $(SIMULATED) ./clustersim -timeout 0

procedures: ## those of docs/operating/ at full length, on real processes under load
	@$(call marked,procedure,-long)

monitoring: ## causes the fault of each kind of alert, until a real Prometheus reports it: a minute
	@$(call marked,monitoring,-long)

applications: $(NPM_TOOLS) ## the recipes of docs/developing/applications.md in the real frameworks, on Linux; needs micromamba
	.ci/applications bin/_applications
	$(GO) test ./sdks/suite -vet=off -count=1 -timeout 60m -run '^TestApplications$$' -frameworks $(CURDIR)/bin/_applications

proxies: $(NPM_TOOLS) ## the configurations of docs/operating/load-balancers.md, on Linux; needs haproxy, nginx, caddy, curl and ssh-keygen
	DIARCHY_PYTHON='$(DIARCHY_PYTHON)' $(GO) test ./sdks/suite -vet=off -count=1 -v -timeout 30m -run '^TestProxies$$' -proxies

postgres: ## the sink of docs/developing/consumers.md, on Linux; needs postgresql, python3-psycopg and ssh-keygen
	DIARCHY_PYTHON='$(DIARCHY_PYTHON)' $(GO) test ./sdks/suite -vet=off -count=1 -v -timeout 30m -run '^TestPostgresSink$$' -postgres

shop: ## the one command of examples/shop, on Linux; needs python3-flask, gunicorn and curl
	DIARCHY_PYTHON='$(DIARCHY_PYTHON)' $(GO) test ./sdks/suite -vet=off -count=1 -timeout 30m -run '^TestShop$$' -shop

BUILD_WITH_PLUGIN = CGO_ENABLED=0 $(GO) build -ldflags='-s -w' -o bin/$@/ ./cmd/diarchy ./internal/testkit/kubernetes/orders
systemd: ## the unit and its drop-in under a real systemd, as root
	$(BUILD_WITH_PLUGIN)
	.ci/systemd bin/systemd/diarchy bin/systemd/orders

cgroups: ## the unit's memory limits on a real kernel with cgroup v2, in QEMU, as root
	$(BUILD_WITH_PLUGIN)
	.ci/cgroup-v2 bin/cgroups/diarchy bin/cgroups/orders

kubernetes: ## follow docs/operating/kubernetes.md on a real Kubernetes under load, as root; STEPS='scale|undo' picks steps
	$(BUILD_WITH_PLUGIN)
	CGO_ENABLED=0 $(GO) test -vet=off -c -o bin/kubernetes/test ./internal/testkit/kubernetes
	.ci/with-kubernetes bin/kubernetes/diarchy bin/kubernetes/test -test.v -test.timeout 60m -plugin bin/kubernetes/orders -steps '$(STEPS)'

generated: ## the committed generated code is what the .proto files give
	@if command -v protoc >/dev/null; then $(MAKE) --no-print-directory proto && git diff --exit-code -- '*.pb.go' '*.connect.go' '*_pb2.py' '*_pb.ts'; \
	else echo "protoc is not here (Debian: protobuf-compiler): generated code not compared"; fi

proto: ## generate code from the .proto files
	@mkdir -p bin/tools && cd tools && GOBIN=$(CURDIR)/bin/tools $(GO) install tool
	PATH="$(CURDIR)/bin/tools:$$PATH" $(GO) generate ./plugins/fsmpb ./client/clientpb ./internal/node/peerpb ./sdks/python
	@if command -v npm >/dev/null; then $(MAKE) --no-print-directory proto-typescript; else echo "npm is not here: TypeScript not generated"; fi

proto-typescript: $(NPM_TOOLS) ## the part of that which needs npm
	protoc -Iclient/clientpb -Iplugins/fsmpb --plugin=$(NPM_BIN)/protoc-gen-es --es_out=sdks/typescript/src/gen \
	  --es_opt=target=ts,import_extension=js diarchy.proto fsm.proto

fix: ## format
	gofmt -w $(OWN)
	if command -v ruff >/dev/null; then ruff format $(RUFF); fi
	if [ -f $(NPM_TOOLS) ]; then $(PRETTIER) --write; fi

BENCH := $(GO) test -run '^$$' -benchtime 1x -timeout 180m -bench
# madvdontneed=0: a target keeps its pages while it waits for its turn; see internal/lab/bench.
bench-limit: ## the engines, other libraries, and a program that replicates without a protocol
	cd tools/bench-limit && GODEBUG=madvdontneed=0 $(BENCH) '^BenchmarkTable' .

bench-groups: ## the same callers on 1 to 128 groups, beside dragonboat; BENCH_GROUPS='-iops 100 -groups 30' throttles three processes
	CGO_ENABLED=0 $(GO) build -o bin/diarchy ./cmd/diarchy
	cd tools/bench-limit && $(GO) run ./groups -diarchy $(CURDIR)/bin/diarchy $(BENCH_GROUPS)

bench: bench-limit bench-groups ## and the tables of raft, groups and plugins; BENCH_ROUNDS and BENCH_ROUND lengthen it
	$(BENCH) '^BenchmarkTable' ./raftengine
	$(BENCH) '^BenchmarkTable' ./internal/node/replica
	$(BENCH) '^BenchmarkTable' ./plugins

bench-all: bench ## and the scenarios: faults, restarts, snapshots, sizes, numbers of replicas and groups
	$(BENCH) '^BenchmarkScenario' ./vsrengine
	$(BENCH) '^BenchmarkScenario' ./raftengine

# A module of its own, because of etcd. $(call beside-etcd,DIR) builds both programs and runs the benchmark in DIR.
beside-etcd = $(GO) build -trimpath -o bin/diarchy ./cmd/diarchy && cd tools/bench-service && \
  $(GO) build -trimpath -o $(CURDIR)/bin/etcd go.etcd.io/etcd/server/v3 && \
  $(GO) run $(1) -diarchy $(CURDIR)/bin/diarchy -etcd $(CURDIR)/bin/etcd

bench-service: ## Diarchy and etcd as services on loopback; SERVICE='-engines vsr -clients 512' measures a part
	$(call beside-etcd,.) $(SERVICE)

bench-overload: ## open-loop load beyond the capacity: spikes on a slow state machine, then builtin:kv beside etcd
	$(call beside-etcd,.) -spikes '20ms*3,20ms*10,1ms*3' -length 10s $(SERVICE)
	$(call beside-etcd,.) -builtin -rates 5000,10000,20000,40000,80000 -length 4s $(SERVICE)

bench-watch: ## watches and locks beside etcd's
	$(call beside-etcd,.) -builtin -engines vsr -loads idle,fanout,lock -clients 1,100 -rounds 1 -length 15s $(SERVICE)

bench-far: ## the same with TLS and distant nodes, on Linux; FAR='-parts writes -rtt 20ms' measures a part
	$(call beside-etcd,./far) $(FAR)

bench-wide: $(NPM_TOOLS) ## many features through each interface, on two sizes, beside etcd and sqlite3, on Linux; WIDE='-parts kv -engines vsr' measures a part
	$(call beside-etcd,./wide) $(WIDE)

bench-apps: ## clients in Python and TypeScript beside PostgreSQL's, on Linux: 5 minutes; APPS='-rows python,asyncpg' measures a part
	$(GO) build -trimpath -o bin/diarchy ./cmd/diarchy
	cd tools/bench-service && $(GO) run ./apps -diarchy $(CURDIR)/bin/diarchy $(APPS)

bench-workers: ## 1 and 16 processes with Python's blocking client, beside http.client and psycopg; takes APPS too
	$(MAKE) bench-apps APPS='-rows python-blocking,http.client,psycopg -callers 1,16 $(APPS)'

bench-first-call: $(NPM_TOOLS) ## the round trips of a new client's first write, in each language
	$(BENCH) '^BenchmarkFirstWrite' ./sdks/suite

bench-timers: ## the longest write while 100,000 late timers are due, in each language; TIMERS='-late-timers 5000 -late-nodes 1' is smaller
	$(BENCH) '^BenchmarkLateTimers' ./sdks/pluginsuite $(TIMERS)

bench-memory: ## how often the kernel kills a greedy plugin before its node does, in each language; as root, with cgroup v1
	$(BENCH) '^BenchmarkGreedyCommand' -benchtime 40x ./sdks/pluginsuite

bench-capacity: ## how large a state a container accepts, and what its snapshot takes, in each language; as root, with cgroup v1
	$(GO) test -count=1 -v -run '^TestAcceptedStateFitsItsSnapshot' ./sdks/pluginsuite

bench-size: ## what a large state costs in each language, on Linux: 20 minutes; SIZE='-languages go -items 100000' measures a part, SIZE='-state sql' 2 GB in SQLite
	$(GO) build -trimpath -o bin/diarchy ./cmd/diarchy
	cd tools/bench-service && $(GO) run ./size -diarchy $(CURDIR)/bin/diarchy $(SIZE)

bench-costs: ## restarts, disk use and idle nodes as a cluster ages and grows, on Linux as root: 8 minutes; COSTS='-parts nodes -nodes 30' measures less
	$(GO) test -count=1 -v -run '^TestLightLoadTakesLittleDisk' ./framework
	$(GO) build -trimpath -o bin/diarchy ./cmd/diarchy
	cd tools/bench-service && $(GO) run ./costs -diarchy $(CURDIR)/bin/diarchy $(COSTS)

fuzz: ## every fuzz target for a minute
	@for p in $$(grep -lr --include='*_test.go' '^func Fuzz' . | xargs -n1 dirname | sort -u); do \
	  for f in $$(grep -h '^func Fuzz' $$p/*_test.go | sed 's/func \(Fuzz[A-Za-z0-9]*\).*/\1/'); do \
	    echo "$$p $$f"; $(GO) test $$p -run '^$$' -fuzz "^$$f$$" -fuzztime 1m || exit 1; done; done

SEEDS ?= 1000
soak: ## SEEDS seeds of each lane of the simulator; goes on where the last soak stopped
	@mkdir -p bin
	$(GO) build -o bin/diarchy-soak ./cmd/diarchy
	bin/diarchy-soak sim --lane all --seeds $(SEEDS) --done bin/soak.done

conformance: ## the Engine contract's suite on every engine, its cases of engines alone over TCP too
	ENGINETEST_ALL=1 $(GO) test -timeout 60m $(call named,Conformance)
	cd $(OUTSIDE) && ENGINETEST_ALL=1 $(GO) test -timeout 60m ./...

released: $(NPM_TOOLS) ## record what RELEASE, the tag or commit that is checked out, promises
	$(if $(RELEASE),,$(error RELEASE=tag is missing))
	RECORD_RELEASE=1 DIARCHY_PYTHON='$(DIARCHY_PYTHON)' $(GO) test -count=1 -skip _long $(call named,Released)
	RECORD_RELEASE=1 $(GO) test -count=1 -run '^TestMonitoring$$/^names$$' ./deploy/monitoring
	internal/testkit/promises/testdata/record.sh $(RELEASE)

HUNT ?= 1m
hunt: ## how long the simulator takes to find each defect that can be put back: the table of vsrengine/DESIGN.md
	VSRSIM_HUNT=$(HUNT) $(GO) test ./internal/lab/vsrsim -run '^TestHunt$$' -v -timeout 10h

MUTATED ?= ./vsrengine/vsr
mutants: ## the VSR core's tests against small mistakes in its code; resumes; MUTANTS='-only ^log.go' or '-sample 150 -seed 7' for a part
	CGO_ENABLED=0 $(GO) run ./internal/testkit/mutants $(MUTANTS) $(MUTATED)

chaos: ## three agents under kills, stops, cuts and damage, at full length; CHAOS='-run TestFailover' for a part
	$(GO) test ./internal/testkit/chaos -v -timeout 3h $(CHAOS) -long

endurance: $(NPM_TOOLS) ## one cluster lives through an ordinary year in an hour, on Linux; ENDURANCE='-seed 7 -length 0 -events spike,crash' for a part
	DIARCHY_PYTHON='$(DIARCHY_PYTHON)' $(GO) test ./sdks/suite -vet=off -v -timeout 0 -run '^TestEndurance$$' -endurance $(ENDURANCE)

damage: ## every damage to every file of a replica, on every engine: ten minutes; ENGINETEST_SEED=n draws other bytes
	ENGINETEST_DAMAGE=all $(GO) test -timeout 60m $(call named,Damage(_extended|[A-Za-z]*_long)\b)

vuln: ## known vulnerabilities; VULNDB=file:///dir uses a copy of the database
	$(TOOL) govulncheck $(if $(VULNDB),-db $(VULNDB)) ./...

# A module of its own, because its tools need more modules than everything else together.
IN_RELEASE = cd tools/release && GOFLAGS= CGO_ENABLED=0 $(GO)
release: ## archives, packages, images, the wheel, the npm archive, checksums and bills of materials, into dist/; ONLY=linux/amd64 for one system
	$(IN_RELEASE) run . -source $(CURDIR) -out $(CURDIR)/dist $(if $(ONLY),-only $(ONLY))

release-test: ## follow docs/operating/packages.md and docker.md with what make release built; as root, with debootstrap, docker.io and docker-compose
	$(IN_RELEASE) test -count=1 ./... -dist $(CURDIR)/dist
	tools/release/test-debian.sh dist
	tools/release/test-containers.sh dist

test-macos: ## the tests of package plugins with the source files for macOS, on Linux
	@.ci/as-macos $(call gate,./plugins,-count=1 $(SKIP_OTHERS))

PLATFORMS ?= macos arm64 windows
platforms: ## 'dev --check' with the source files for macOS, under qemu for arm64, and under Wine; PLATFORMS=arm64 picks one
	for p in $(PLATFORMS); do .ci/platform $$p || exit 1; done

systems: ## build and vet for macOS and Windows
	for s in windows darwin; do for a in amd64 arm64; do echo $$s/$$a; GOOS=$$s GOARCH=$$a CGO_ENABLED=0 $(GO) vet -trimpath ./... || exit 1; done; done
