# make check never writes, make fix does.
GO    ?= go
TOOL  := $(GO) tool -modfile=tools/go.mod
# A module of its own, so that importers of this one never see what it needs.
OUTSIDE := examples/engine-etcdraft
OWN    = $(shell git ls-files '*.go' | grep -v '\.pb\.go$$' | grep -v '\.connect\.go$$')

.PHONY: release release-test systems procedures monitoring released bench-limit bench-service conformance check fix test test-race test-long lint lint-tools generated proto bench bench-all fuzz vuln soak hunt chaos damage

check: lint generated test ## everything that must be green before a commit

lint: ## format, vet, staticcheck
	@out=$$(gofmt -l $(OWN)); if [ -n "$$out" ]; then echo "gofmt would change:"; echo "$$out"; exit 1; fi
	$(GO) vet ./...
	$(TOOL) staticcheck ./...
	cd $(OUTSIDE) && $(GO) vet ./... && $(GO) tool -modfile=$(CURDIR)/tools/go.mod staticcheck ./...

lint-tools: ## the same for the modules under tools/, which need many others
	for m in tools/*/go.mod; do (cd $$(dirname $$m) && $(GO) vet ./... && $(GO) tool -modfile=$(CURDIR)/tools/go.mod staticcheck ./...) || exit 1; done

# One way of compiling for all but the race detector: what one step has built, the next
# need not build again, nor need the tests that build programs.
lint test test-long procedures: export CGO_ENABLED = 0

# Tests sync all the time, and they end processes, not machines. So their files and those of
# the go command are in memory, if programs can run from there and 8 GB are free.
MEMORY = $(shell f=$$(mktemp -p /dev/shm 2>/dev/null) && chmod +x $$f && test -x $$f && \
  df -Pk /dev/shm | awk 'END {if ($$4 > 8e6) print "/dev/shm"}'; rm -f $$f)
test test-race test-long procedures: export TMPDIR := $(or $(MEMORY),$(TMPDIR))
test test-race test-long procedures: export GOTMPDIR := $(if $(MEMORY),,$(GOTMPDIR))

# 'make lint' runs vet. 'go test' caches the results of packages that have not changed, and
# not if it gets -exec, which the race detector needs: it cannot do without cgo, but the
# programs that tests build can. A program under the race detector waits for a second before
# it ends, unless told not to.
AS_TESTS = -vet=off -timeout 20m
RACE = $(if $(shell command -v gcc),CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GO) test -race -exec 'env CGO_ENABLED=0',$(GO) test)

# Other log stores and modes of the engines, random runs beyond the first, faults that 'dev --check'
# must find, and new keys and certificates for a running cluster. Also tests that mostly compile: the
# tutorial for plugins, the programs of earlier releases, and the costs of a command.
LATER = ^Test(Conformance|Damage)$$/^(packed|wal|boltdb|memory)$$|^TestDifferential$$/^[1-9]|^Test(DevCheckFindsWhatIsBroken|FirstPlugin|SecretsChange|ReleasedProgramsCompile|Costs)$$

# These packages' tests take longest, mostly because they wait. They begin first, so that none is
# left to run alone at the end.
LONGEST = ./cmd/diarchy ./raftengine ./vsrengine ./framework ./plugins ./internal/chaos ./compare \
  ./plugins/verify ./examples/python-counter ./vsrengine/journal ./discovery ./client

test: ## all that takes not too long; what takes longest begins first
	$(GO) run -ldflags='-s -w' -exec true ./cmd/diarchy # so that only one of the packages that start it links it
	$(GO) test $(AS_TESTS) -p 5 -skip '$(LATER)' $(LONGEST) ./...

# Under the race detector runs what shares memory. The others' tests start processes, which it
# does not watch, or have no goroutines.
PROCESSES = /cmd/diarchy|/deploy/monitoring|/internal/(arch|chaos|config|promises)|/plugins/verify|/plugins/scaffold|/examples|/vsrengine/(vsr|wire)|/compare/report
test-race: ## tests under the race detector
	$(RACE) $(AS_TESTS) -p 3 -skip '^TestCosts$$' ./vsrengine ./raftengine $$($(GO) list ./... | grep -vE '$(PROCESSES)')

test-long: ## what make test leaves out
	$(GO) test $(AS_TESTS) -run '$(LATER)' ./cmd/diarchy ./vsrengine ./raftengine ./internal/chaos ./internal/promises
	cd $(OUTSIDE) && $(GO) test $(AS_TESTS) ./...
	$(GO) test $(AS_TESTS) -run '^TestCosts$$' ./internal/bench # alone, because a busy computer changes the counts
	$(GO) test $(AS_TESTS) -run '^TestUpgraded$$' ./internal/chaos -long -short
	VSRSIM_SEEDS=200 $(GO) test $(AS_TESTS) -run '^TestLanes$$' ./vsrengine/vsrsim

procedures: ## those of docs/operations.md at full length, on real processes under load: five minutes
	$(GO) test $(AS_TESTS) -run '^Test(Upgraded|MovedToNewMachines|GrownAndShrunk|GoneNodeIsReplaced|SecretsChange)$$' ./internal/chaos -long

monitoring: ## causes the fault of each kind of alert, until a real Prometheus reports it: a minute
	$(GO) test $(AS_TESTS) -timeout 20m -run '^Test(AlertsFire|CertificateAlert)$$' ./deploy/monitoring -long

generated: ## the committed generated code is what the .proto files give
	@if command -v protoc >/dev/null; then $(MAKE) --no-print-directory proto && git diff --exit-code -- '*.pb.go' '*.connect.go' '*_pb2.py'; \
	else echo "protoc is not here (Debian: protobuf-compiler): generated code not compared"; fi

proto: ## generate code from the .proto files
	@mkdir -p bin/tools && cd tools && GOBIN=$(CURDIR)/bin/tools $(GO) install tool
	PATH="$(CURDIR)/bin/tools:$$PATH" $(GO) generate ./plugins/fsmpb ./client/clientpb ./framework/peerpb

fix: ## format
	gofmt -w $(OWN)

BENCH := $(GO) test -run '^$$' -benchtime 1x -timeout 180m -bench
# madvdontneed=0: a target keeps its pages while it waits for its turn; see internal/bench.
bench-limit: ## the engines, other libraries, and a program that replicates without a protocol
	cd tools/bench-limit && GODEBUG=madvdontneed=0 $(BENCH) '^BenchmarkTable' .

bench: bench-limit ## and the tables of raft, groups and plugins; BENCH_ROUNDS and BENCH_ROUND lengthen it
	$(BENCH) '^BenchmarkTable' ./raftengine
	$(BENCH) '^BenchmarkTable' ./framework/replica
	$(BENCH) '^BenchmarkTable' ./plugins

bench-all: bench ## and the scenarios: faults, restarts, snapshots, sizes, numbers of replicas and groups
	$(BENCH) '^BenchmarkScenario' ./vsrengine
	$(BENCH) '^BenchmarkScenario' ./raftengine

# A module of its own, because of etcd. SERVICE='-engines vsr -clients 512' measures a part.
bench-service: ## Diarchy and etcd as services: three processes each, clients over the network
	$(GO) build -trimpath -o bin/diarchy ./cmd/diarchy
	cd tools/bench-service && $(GO) build -trimpath -o $(CURDIR)/bin/etcd go.etcd.io/etcd/server/v3 && \
	  $(GO) run . -diarchy $(CURDIR)/bin/diarchy -etcd $(CURDIR)/bin/etcd $(SERVICE)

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
	ENGINETEST_ALL=1 $(GO) test -timeout 60m -run '^TestConformance$$' ./raftengine ./vsrengine
	cd $(OUTSIDE) && ENGINETEST_ALL=1 $(GO) test -timeout 60m ./...

released: ## record what RELEASE, the tag or commit that is checked out, promises
	$(if $(RELEASE),,$(error RELEASE=tag is missing))
	RECORD_RELEASE=1 $(GO) test -count=1 -run '^TestReleased' ./internal/promises ./internal/config ./server ./cmd/diarchy
	RECORD_RELEASE=1 $(GO) test -count=1 -run '^TestMonitoring$$/^names$$' ./deploy/monitoring
	internal/promises/testdata/record.sh $(RELEASE)

HUNT ?= 1m
hunt: ## how long the simulator takes to find each defect that can be put back: the table of vsrengine/DESIGN.md
	VSRSIM_HUNT=$(HUNT) $(GO) test ./vsrengine/vsrsim -run '^TestHunt$$' -v -timeout 10h

chaos: ## three agents under kills, stops, cuts and damage, at full length: an hour; CHAOS='-run TestFailover' for a part
	$(GO) test ./internal/chaos -v -timeout 3h $(CHAOS) -long

damage: ## every damage to every file of a replica, on every engine: ten minutes; ENGINETEST_SEED=n draws other bytes
	ENGINETEST_DAMAGE=all $(GO) test -timeout 60m -run '^TestDamage$$' ./vsrengine ./raftengine

vuln: ## known vulnerabilities; VULNDB=file:///dir uses a copy of the database
	$(TOOL) govulncheck $(if $(VULNDB),-db $(VULNDB)) ./...

# A module of its own, because its tools need more modules than everything else together.
IN_RELEASE = cd tools/release && GOFLAGS= CGO_ENABLED=0 $(GO)
release: ## archives, packages, images, checksums and bills of materials, into dist/; ONLY=linux/amd64 for one system
	$(IN_RELEASE) run . -source $(CURDIR) -out $(CURDIR)/dist $(if $(ONLY),-only $(ONLY))

release-test: ## follow docs/installing.md with what make release built; as root, with debootstrap, docker.io and docker-compose
	$(IN_RELEASE) test -count=1 ./... -dist $(CURDIR)/dist
	tools/release/test-debian.sh dist
	tools/release/test-containers.sh dist

systems: ## build and vet for the systems that no test runs on
	for s in windows darwin; do for a in amd64 arm64; do echo $$s/$$a; GOOS=$$s GOARCH=$$a CGO_ENABLED=0 $(GO) vet -trimpath ./... || exit 1; done; done
