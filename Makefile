# Warren's development commands; "make help" lists them. What needs root (machines, containers)
# asks sudo where make is not run as root.

SHELL         := /bin/bash
.SHELLFLAGS   := -eu -o pipefail -c
.DEFAULT_GOAL := help
# Targets that do not need each other are made at the same time.
MAKEFLAGS     += --no-print-directory $(if $(filter 0,$(MAKELEVEL)),--jobs=8)

# Programs, tests and tools are compiled in one way, so that they share the compiled packages. The
# lock is there because two commands at the same time would both compile what they share. Programs
# and tests are linked without debug information, so the compiler need not produce it.
export CGO_ENABLED := 0
export GOFLAGS     += -trimpath -buildvcs=false -gcflags=all=-dwarf=false
# With GOGC=400, the compiler collects less garbage, which saves 5 % of its time.
COMPILE            := GOGC=400 flock . go build

include packaging/version.mk

PROGRAMS := warren-manager warren-agent warrenctl warren-ingress warren-mirror
ARCHES   := amd64 arm64
HOST     := $(shell go env GOARCH)

SUDO := $(if $(filter 0,$(shell id -u)),,sudo -E env "PATH=$$PATH")

# Runs a check beside the stories without slowing them down.
BACKGROUND := $(CURDIR)/test/background.sh

# Which tests, stories or measurements run.
RUN = .

# Every target is a command, except the files in bin/.
.PHONY: $(shell sed -n 's/^\([a-z0-9 -]*\):.*/\1/p' Makefile packaging/packages.mk test/tests.mk)

##@ Everyday

help: ## Show this list
	@awk 'BEGIN { FS = ":.*## " } \
		/^##@/ { printf "\n%s\n", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { printf "  %-18s %s\n", "make " $$1, $$2 }' $(MAKEFILE_LIST)
	@echo

setup: ## Install what machines and containers need on this host (quick when it is there)
	@$(call timed,set-up,./test/setup.sh $(SETUP))

images: setup ## Build the images with real servers that the end-to-end scripts run (minutes, once)
	@$(SUDO) ./test/image/postgres.sh
	@$(SUDO) ./test/image/apps.sh
	@$(SUDO) ./test/image/etcd.sh

build: $(if $(shell command -v npm),internal/webui/dist/index.html) ## Build bin/warren-manager, bin/warren-agent, bin/warren-ingress, bin/warren-mirror and bin/warrenctl
	@$(call timed,Go modules,go list -deps $(PROGRAMS:%=./cmd/%) >/dev/null)
	@$(call timed,compilation,$(call compile-programs,$(HOST),bin/))
	@cd bin && stat --printf '%n %s\n' $(PROGRAMS) | awk '{ printf "bin/%-16s %5.1f MB\n", $$1, $$2 / 1048576 }'

# The page of the dashboard. Without npm, the programs contain a placeholder.
PAGE := internal/webui/page
internal/webui/dist/index.html: $(shell find $(PAGE)/src) $(PAGE)/build.js $(PAGE)/node_modules
	@$(call timed,dashboard,cd $(PAGE) && node build.js)
$(PAGE)/node_modules: $(PAGE)/package-lock.json
	@cd $(PAGE) && npm ci --no-audit --no-fund --loglevel=error
	@touch $@

demo: ## Show a cluster of three machines at work (KEEP=1 leaves it up, as the lab "demo")
picture: ## Draw docs/demo.svg, the picture in the README, from a run of the demo
ifneq ($(KEEP),)
demo:
	@./test/lab/lab.sh demo
endif
DEMOS := $(if $(KEEP),,demo) picture
$(DEMOS): SETUP := --machines
$(DEMOS): PROGRAMS := warren-manager warren-agent warrenctl
$(DEMOS): demo-setup build
	@$(COMPILE) -o build/demo ./test/demo
	@$(call timed,demo,$(SUDO) ./build/demo $(if $(filter picture,$@),-picture docs/demo.svg))
demo-setup: setup
	@$(call timed,database image,$(SUDO) ./test/image/postgres.sh)
screenshots: ## Take the pictures of the dashboard in the README, from a run of the end-to-end script "browser"
	@PICTURES=$(CURDIR)/docs $(MAKE) e2e RUN='^browser$$'
demo-rm: ## Remove the cluster that "make demo KEEP=1" left up
	@LAB_NAME=demo ./test/lab/lab.sh remove

# RUN and NAME reach the script as they were typed. Make would expand them if it exported them itself.
ifneq ($(filter lab lab-rm,$(MAKECMDGOALS)),)
unexport RUN NAME
endif
typed = $(if $(filter command,$(origin $(1))),$(value $(1)))
lab lab-rm: export LAB_NAME := $(call typed,NAME)
lab: export LAB_RUN := $(call typed,RUN)
lab: ## Open a shell in the network of a cluster of three machines, which stays up (RUN='command', NAME=)
	@./test/lab/lab.sh enter
lab-rm: ## Remove a lab (NAME=)
	@./test/lab/lab.sh remove
# lab.sh makes these targets only if the lab is not up.
holder-lab: bin/warren-restic
holder-lab holder-demo: images build
	@$(COMPILE) -o build/$(@:holder-%=%) ./test/$(@:holder-%=%)

##@ Checks

check: bin/golangci-lint ## Lint and test the packages that you changed and those that import them, without root
	@./tools/check.sh

include test/tests.mk

test-kernel: ## Run what needs a kernel of its own (cgroup v2, WireGuard, NFS, CIFS, TPM, arm64, DRBD) in QEMU; RUN=regexp, arm64, mirrors or mirrors/regexp
	@[[ '$(RUN)' =~ ^(arm64$$|mirrors) ]] || $(MAKE) test-kernel-amd64
	@[[ ! arm64 =~ $$(echo '$(RUN)') ]] || $(MAKE) test-kernel-arm64
	@[[ ! '$(RUN)' =~ ^(\.$$|mirrors) ]] || $(MAKE) test-kernel-mirrors

# The first test shows that the guests' disks lose unflushed writes, on which the scripts rely.
test-kernel-mirrors: can-run setup build/next.done bin/gotestsum
	@[[ '$(RUN)' = mirrors/* ]] || bin/gotestsum --format testname -- -count 1 $(TEST_EXEC) ./test/machine -run TestVirtualMachine -vm
	@bin/gotestsum --format testname -- -count 1 -timeout 4h $(TEST_EXEC) ./test/e2e \
		-run 'TestMirroredVolumes/$(patsubst mirrors/%,%,$(filter mirrors/%,$(RUN)))'

test-kernel-arm64: for-arm64
	@$(COMPILE) -o build/test-kernel ./test/kernel
	@build/test-kernel -arm64 -packages build/packages-arm64 -dir build/kernel-arm64 -image "$$(./test/kernel/arm64image.sh --path)"

test-kernel-amd64: SETUP := --kernel
test-kernel-amd64: host-packages bin/gotestsum
	@$(COMPILE) -o build/test-kernel ./test/kernel
	@bin/gotestsum --format testname --raw-command -- go tool test2json -t -p test/kernel \
		build/test-kernel -run '$(RUN)' -image "$$(./test/kernel/diskimage.sh --path)"

bench: setup build bin/warren-restic ## Measure the speed (RUN=regexp or RUN=. for all benchmarks, ROUNDS=3, LOAD=60s, SCALE=0.1 for smaller stack backups, SWARM=1 beside Docker Swarm, COMPARE=commit); also writes build/bench.json
	@$(COMPILE) -o build/bench ./test/bench
	@$(if $(SWARM),$(SUDO) ./test/bench/swarmroot.sh)
	@$(if $(COMPARE),./test/bench/compare.sh '$(COMPARE)') $(SUDO) ./build/bench -run '$(if $(filter-out file,$(origin RUN)),$(RUN))' $(if $(LOAD),-load $(LOAD)) $(if $(ROUNDS),-rounds $(ROUNDS)) \
		$(if $(COMPARE),-compare,$(if $(SCALE),-scale $(SCALE)) -json build/bench.json $(if $(SWARM),-swarm "$$(./test/bench/swarmroot.sh --path)"))

lint: bin/buf bin/golangci-lint $(PAGE)/node_modules ## Check format, style, the API's rules and its compatibility, generated code
	@echo "golangci-lint";   $(BACKGROUND) bin/golangci-lint run --allow-serial-runners
	@echo "long lines";      go run ./test/longlines
	@echo "buf";             bin/buf lint; bin/buf format --diff --exit-code --path proto/warren
	@# The API and the stored formats of 0.4.0 (commit 2a6deb7f), which contain those of earlier releases:
	@# run `buf build --exclude-source-info -o tools/released-api.binpb.gz` in that commit.
	@echo "buf breaking";    bin/buf breaking --against tools/released-api.binpb.gz
	@echo "dashboard";       cd $(PAGE) && $(BACKGROUND) npm run --silent check
	@echo "generated code";  ./tools/stale.sh

include packaging/packages.mk

##@ Code

generate: bin/buf $(PAGE)/node_modules ## Generate Go code from proto/, docs/reference, and the table in ARCHITECTURE.md
	@bin/buf format -w --path proto/warren
	@bin/buf generate
	@bin/buf generate --template buf.gen.reference.yaml
	@bin/buf generate --template buf.gen.page.yaml
	@go test -p 1 -count 1 $(PROGRAMS:%=./cmd/%) ./internal/{agent/telemetry,manager/telemetry,ingress}/metrics ./internal/ctl/input/compose ./internal/manager/loops ./test/rights \
		-run '^Test(RolesReferenceUpToDate|ReferenceDocumentationUpToDate|MetricsReference|ComposeKeysReferenceUpToDate|ControlLoopTableInArchitecturePage)$$' -update >/dev/null

site: ## Build the manual as a website in build/site
	@./tools/site/build.sh

tools: bin/buf bin/golangci-lint bin/gotestsum bin/nfpm ## Build the tools pinned in tools/go.mod (minutes, once)

clean: ## Remove what was built in this checkout
	@rm -rf bin build dist

# Runs a command and prints how long it took: what it is, command.
timed = began=$$SECONDS; $(2); printf '%-18s %3d s\n' '$(1)' $$((SECONDS - began))

# All programs: architecture, folder, more flags of the linker.
compile-programs = GOARCH=$(1) $(COMPILE) -ldflags '$(LDFLAGS) $(3)' -o $(2) $(PROGRAMS:%=./cmd/%)

bin/buf:           package := github.com/bufbuild/buf/cmd/buf
bin/golangci-lint: package := github.com/golangci/golangci-lint/v2/cmd/golangci-lint
bin/gotestsum:     package := gotest.tools/gotestsum
bin/nfpm:          package := github.com/goreleaser/nfpm/v2/cmd/nfpm
bin/buf bin/golangci-lint bin/gotestsum bin/nfpm: tools/go.mod tools/go.sum
	@echo "building $@ (once)"
	@$(COMPILE) -C tools -o ../$@ $(package)
	@touch $@

bin/docker-compose: tools/compose/go.mod tools/compose/go.sum
	@echo "building $@ (once)"
	@$(COMPILE) -C tools/compose -o ../../$@ github.com/docker/compose/v5/cmd
	@touch $@

# Pebble is a CA for tests.
bin/pebble: go.mod
	@$(COMPILE) -o $@ github.com/letsencrypt/pebble/v2/cmd/pebble
	@touch $@

# The engine of the backups of stacks. The daemons find it beside themselves.
bin/warren-restic: $(wildcard tools/restic/*)
	@$(call timed,restic,./tools/restic/build.sh $(HOST) $@)
