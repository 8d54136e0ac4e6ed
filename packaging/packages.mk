# The targets that make packages. The Makefile includes this file.

##@ Packages

packages: packaged ## Make .deb and .rpm packages for amd64 and arm64 in dist/ (ARCHES="amd64")
	@rm -rf dist/*.deb dist/*.rpm
	@$(foreach arch,$(ARCHES),$(call build-packages,$(arch),dist);)
	@cd dist && sha256sum *.deb *.rpm >SHA256SUMS
	@ls -sh1 dist/*.deb dist/*.rpm

install: ARCHES := $(HOST)
install: packages ## Make the packages for this machine, install them, and make it a cluster
	@$(SUDO) ./packaging/install.sh dist

# If this machine cannot run Warren, "make install" stops before it builds anything.
ifneq ($(filter install,$(MAKECMDGOALS)),)
build with-dashboard bin/nfpm bin/warren-restic $(PAGE)/node_modules: | installable
endif
installable:
	@./packaging/install.sh --check

PLATFORMS := $(ARCHES:%=linux/%) $(ARCHES:%=darwin/%) $(ARCHES:%=windows/%)
release: packaged ## Make everything that a release publishes in dist/release (KEY=id of your gpg key)
	@$(call with-identity,$(VERSION)) KEY='$(KEY)' ./packaging/release.sh build/documents dist/release $(PLATFORMS)
	@ls -sh1 dist/release/$(VERSION)

apt-repo: ## Make a signed apt repository of dist/ in dist/apt (KEY=id of your gpg key)
	@./packaging/apt-repo.sh dist dist/apt $(KEY)

packages-lint: host-packages ## Have lintian, rpmlint and systemd-analyze judge packages and units, and make them again, to the byte
	@$(BACKGROUND) ./packaging/lint.sh build/packages
	@VERSION='$(VERSION)' COMMIT='$(COMMIT)' DATE='$(DATE)' $(BACKGROUND) ./packaging/rebuild.sh host-packages build/packages
dist-lint: setup ## Have the packages in dist/, for all architectures, judged likewise
	@./packaging/lint.sh dist
	@VERSION='$(VERSION)' COMMIT='$(COMMIT)' DATE='$(DATE)' ./packaging/rebuild.sh packages dist

# Only one apt-get can run at a time. So in tests, scripts install their tools after the set-up.
after-setup := $(if $(filter-out packages packaged install release apt-repo,$(MAKECMDGOALS)),setup)

# The programs with the dashboard, which "build" leaves out on a machine without npm.
ifneq ($(shell command -v npm),)
with-dashboard: build
else
with-dashboard: $(after-setup)
	@./packaging/need.sh npm=npm
	@$(MAKE) build
endif

# Go touches the programs in every build. This file changes only if the packages would change.
build/inputs: with-dashboard bin/nfpm bin/warren-restic
	@mkdir -p build && ln -sfn ../bin build/bin-$(HOST)
	@{ for program in $(PROGRAMS) warren-restic nfpm; do go tool buildid bin/$$program; done; \
		find packaging systemd LICENSE $(wildcard cmd/*/documents.go) -type f | LC_ALL=C sort | xargs sha256sum; } >$@.new
	@if cmp -s $@.new $@; then rm $@.new; else mv $@.new $@; fi

# Man pages, completions and configuration files, which are the same for all architectures.
build/documents.done: build/inputs
	@rm -rf build/documents
	@for program in $(PROGRAMS); do go run -tags documents ./cmd/$$program build/documents; done
	@touch $@

packaged: build/documents.done

# What tests install: build/packages and its repository build/apt, of the host's architecture alone.
host-packages: build/apt.done
build/apt.done build/next.done: export COMPRESSION := gzip:1
build/apt.done: build/documents.done | $(after-setup)
	@$(call timed,packages,$(call build-packages,$(HOST),build/packages); $(call test-repository,build/packages,build/apt))
	@touch $@

test-packages: next-release last-release older-releases
next-release: build/next.done
last-release: build/apt-$(shell awk 'END { print $$1 }' test/released/commits.txt).done
older-releases: build/apt-0.2.0.done build/apt-0.3.0.done

tools-image: setup
	@$(SUDO) ./test/machine/toolsimage.sh

# To upgrade to: a release of the same source with a later version, which knows one more format of the
# daemons' data and has one more line in their configuration files. build/apt-next has both versions.
FORMATS := github.com/cuemby/warren/internal/daemon/dataformat
NEXT    := v999.0.0
next-format = $(shell expr $$(cat build/documents/$(1).format) + 1)
NEXT_FORMATS = -X $(FORMATS).manager=$(call next-format,manager) -X $(FORMATS).agent=$(call next-format,agent)
build/next.done: build/apt.done
	@rm -rf build/documents-next && cp -r build/documents build/documents-next
	@for daemon in manager agent ingress mirror; do echo '# The later release says more.' >>build/documents-next/$$daemon.yaml; done
	@echo $(call next-format,manager) >build/documents-next/manager.format
	@echo $(call next-format,agent) >build/documents-next/agent.format
	@$(call timed,later release,$(call quietly,$(call with-identity,$(NEXT),$(NEXT_FORMATS)) \
		KEY= ./packaging/release.sh build/documents-next build/next linux/$(HOST)))
	@rm -rf build/apt-next && mkdir -p build/apt-next/pool && cp build/next/$(NEXT)/*.deb build/apt-next/pool
	@$(call quietly,./packaging/apt-repo.sh build/packages build/apt-next)
	@./packaging/need.sh dnf=dnf
	@touch $@

# To upgrade from: the packages of releases. They wait for the programs, whose compiled dependencies
# they share.
build/apt-%.done: test/released/packages.sh packaging/apt-repo.sh | build/inputs $(after-setup)
	@$(call timed,packages of $*,released=$$(./test/released/packages.sh $*); $(call test-repository,"$$released",build/apt-$*))
	@touch $@

# Compiles the programs if they are for another architecture, and packs them: architecture, folder.
define build-packages
	$(if $(filter-out $(HOST),$(1)),$(call compile-programs,$(1),build/bin-$(1)/); ./tools/restic/build.sh $(1) build/bin-$(1)/warren-restic;) \
	$(call with-identity,$(VERSION)) ./packaging/build.sh $(1) build/bin-$(1) build/documents $(2)
endef

# The environment of build.sh and release.sh: version, more flags of the linker.
with-identity = NFPM=bin/nfpm VERSION='$(1)' COMMIT_TIME='$(COMMIT_TIME)' LDFLAGS='$(LDFLAGS) -X $(IDENTITY).Version=$(1) $(2)'

# Makes a new apt repository with a temporary key: packages, repository.
test-repository = rm -rf $(2); $(call quietly,./packaging/apt-repo.sh $(1) $(2))

# Runs a command, and prints its output only if it fails.
quietly = output=$$($(1) 2>&1) || { echo "$$output" >&2; exit 1; }
