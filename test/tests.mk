# The targets that run tests. The Makefile includes this file. test/queue/checks.go lists all checks.

# The stories of "make test": one for each main feature. A story belongs here if it is
# short and has no other story for its feature here. The queue runs the others.
QUICK := scripts/create-scale-remove scripts/rollout scripts/client-address scripts/isolation scripts/routes \
	scripts/volumes scripts/secrets scripts/jobs scripts/logs scripts/users scripts/stack-users \
	scripts/images scripts/backup scripts/leader-killed packages/local

# The seed of the property-based tests. SEED=0 chooses a new one for each run.
SEED = $(or $(RAPID_SEED),1)
# The results and durations of all checks on this machine.
RECORD = $(or $(WARREN_TEST_RECORD),$(or $(WARREN_TEST_CACHE),/var/cache/warren-test)/checks.json)
BASE   = origin/main

# Tests that depend on time never run beside the stories. The compiler does, with a low priority,
# because the stories often wait.
test: can-run ## Run the unit tests and 15 stories, as root
	@$(call timed,quick stories,$(MAKE) test-quick compile-units)
	@$(call timed,unit tests,$(call queue,-again -run '^units$$'))

test-all: can-run queue-program ## Run all checks that have not passed on this code, the most urgent first (MINUTES=30, RUN=regexp, SKIP=regexp, AGAIN=1)
	@$(call queue,$(SELECTION))

test-change: can-run queue-program ## Run the checks that cover the changes since BASE=origin/main (also with the variables of test-all)
	@$(call queue,$(SELECTION) -base $(call quoted,BASE))

test-list: queue-program ## Print the queue of checks, and when each last passed (RUN=regexp, BASE=commit)
	@$(call queue,$(SELECTION) -list $(if $(filter-out file,$(origin BASE)),-base $(call quoted,BASE)))

e2e: can-run setup with-dashboard bin/gotestsum bin/pebble bin/warren-restic ## Run the scripts in test/e2e/scripts whose name matches RUN=regexp
	@[[ ! tools-crun =~ $$(echo '$(RUN)') ]] || $(SUDO) ./test/machine/toolsimage.sh
	@bin/gotestsum --format testname -- -count 1 -timeout 60m $(TEST_EXEC) ./test/e2e -run 'TestEndToEndScripts/$(RUN)'

compare: can-run for-compose with-dashboard ## Deploy the same files with Docker Compose and with Warren, and compare (RUN=regexp of cases)
	@go test -v -count 1 -vet=off -timeout 20m $(TEST_EXEC) ./test/e2e -run TestComposeComparison -cases $(call quoted,RUN)

# Unlike the property-based tests, the drill chooses a new seed unless SEED= is given.
drill: can-run drill-program ## Disturb a real application at random, and check what Warren says (MINUTES=10, SEED=, ACTIONS=a,b, KEEP_GOING=1)
	@$(SUDO) ./build/drill $(if $(MINUTES),-minutes $(MINUTES)) $(if $(filter-out file,$(origin SEED)),-seed $(SEED)) \
		$(if $(ACTIONS),-actions '$(ACTIONS)') $(if $(KEEP_GOING),-keep-going)

# Each commit has its own seed, so that the queue reaches all actions over time.
test-drill: drill-program
	@$(SUDO) ./build/drill -minutes 3 -seed $$(cksum <<<'$(COMMIT)' | cut -c1-6)

drill-program: setup with-dashboard bin/warren-restic
	@$(SUDO) ./test/image/postgres.sh
	@$(SUDO) ./test/image/etcd.sh
	@$(COMPILE) -o build/drill ./test/drill

test-quick: $(QUICK:%=test/e2e/%.txtar) for-stories queue-program
	@$(call queue,-again -run '^($(subst $() ,|,$(strip $(QUICK))))$$')

# The demo fails if the cluster does not do what it says.
test-demo: demo-setup with-dashboard
	@$(COMPILE) -o build/demo ./test/demo
	@$(SUDO) ./build/demo >build/demo.log 2>&1 || { cat build/demo.log; exit 1; }

# Many packages mostly wait for the kernel or for timers, so more of them run than there are
# processors. With -short, slow tests run a short form; the queue runs all tests in full, with the
# race detector.
test-units: setup with-dashboard bin/warren-restic bin/gotestsum
	@RAPID_SEED=$(SEED) bin/gotestsum --format pkgname-and-test-fails --format-hide-empty-pkg --jsonfile build/tests/units.json \
		-- -short $(if $(filter 0,$(SEED)),-count 1) -p $$(($$(nproc) + 2)) -vet=off -timeout 15m $(TEST_EXEC) $(UNITS)
	@echo "The 20 slowest tests:"
	@jq -r 'select(.Action == "pass" and (.Test // "/" | contains("/") | not)) | "\(.Elapsed | round) s \(.Package[25:]) \(.Test)"' \
		build/tests/units.json | sort -rn | sed -n '1,20s/^/  /p'

# With -export, go list compiles the packages.
compile-units: host-packages
	@GOGC=400 $(BACKGROUND) go list -test -export $(UNITS) >/dev/null
	@GOGC=400 $(BACKGROUND) go -C internal/manager/backup/scheduled/testdata/s3server tool -n s3server >/dev/null
	@GOGC=400 $(BACKGROUND) go -C internal/agent/logs/logforward/testdata/collector tool -n collector >/dev/null

# What the checks of the queue need. The queue makes each target once in a run, and records its time.
for-stories: setup host-packages bin/gotestsum
	@flock . go test -c -vet=off -o build/e2e.test ./test/e2e
for-servers: images bin/pebble
	@$(SUDO) ./test/image/dockercli.sh
	@go -C internal/manager/backup/scheduled/testdata/s3server tool -n s3server >/dev/null
for-examples: setup
	@$(SUDO) ./test/image/examples.sh
for-upgrades: next-release
for-swarm: setup
	@$(SUDO) ./test/bench/swarmroot.sh
for-compose: setup bin/docker-compose
	@WARREN_TEST_DEBIAN=trixie $(SUDO) ./test/bench/swarmroot.sh
for-debian13:
	@WARREN_TEST_DEBIAN=trixie ./test/setup.sh --machines
for-race: setup with-dashboard bin/warren-restic
	@GOGC=400 CGO_ENABLED=1 go list $(RACE) -export ./... >/dev/null
for-kernel: SETUP := --kernel
for-kernel: setup
for-arm64: SETUP := --arm64
for-arm64: setup packaged
	@$(call timed,arm64 packages,export COMPRESSION=gzip:1; $(call build-packages,arm64,build/packages-arm64))

queue-program:
	@$(COMPILE) -o build/queue ./test/queue

# Nothing is installed or compiled before it is clear that this computer can run test machines.
can-run:
	@./test/machine/check.sh
ifneq ($(filter demo picture e2e bench drill compare,$(MAKECMDGOALS)),)
setup build $(PAGE)/node_modules bin/gotestsum bin/pebble bin/warren-restic bin/docker-compose: | can-run
endif

# Test binaries are compiled by whoever calls make, and run as root.
TEST_EXEC  := $(if $(SUDO),-exec 'sudo -E env "PATH=$(PATH)"')
# The slow packages at the end of the alphabet start first. Otherwise they would run alone at the end.
UNITS       = ./test/dashboard ./internal/manager/simulation ./test/machine $$(go list ./... | grep -v /test/e2e$$)
# scrypt, which has no goroutines, would be five times as slow with the race detector.
export RACE := -race -gcflags=golang.org/x/crypto/scrypt=-race=false

# The value of a variable as one word for the shell.
quoted    = '$(subst ','\'',$(value $(1)))'
SELECTION = -run $(call quoted,RUN) $(if $(SKIP),-skip $(call quoted,SKIP)) $(if $(MINUTES),-minutes $(call quoted,MINUTES)) $(if $(AGAIN),-again)

# Runs the queue with some flags. It must be root to end a check that hangs. So afterwards, the user
# gets back the files that it has built.
queue = $(if $(SUDO),trap 'sudo chown -fhR --from=root $(shell id -u):$(shell id -g) bin build internal/webui $(shell go env GOCACHE GOMODCACHE) || true' EXIT;) \
	RAPID_SEED=$(SEED) $(SUDO) build/queue -record '$(RECORD)' $(1)
