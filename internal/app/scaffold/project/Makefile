DIARCHY ?= diarchy
# Ignore any go.work above this directory. Remove this line if the project needs other modules of a workspace.
export GOWORK ?= off

.PHONY: build test verify dev sdk

build: sdk ## build the plugin, ./yourplugin, with the same bytes as 'diarchy plugin sign'
	CGO_ENABLED=$${CGO_ENABLED:-0} go build -trimpath -buildvcs=false -o yourplugin .

test: sdk ## run all tests, also in a local cluster
	go vet ./...
	go test ./...

verify: ## check that the machine is deterministic and survives crashes
	$(DIARCHY) plugin verify .

dev: ## run the plugin in a local cluster of three nodes, on both engines
	$(DIARCHY) dev --plugin .

sdk: ## unpack Diarchy's library, if go.mod takes it from the archive
	@for dir in $$(grep -o '\./\.diarchy/[0-9a-f]*' go.mod); do test -d $$dir || tar -xzf diarchy-sdk.tar.gz; done
