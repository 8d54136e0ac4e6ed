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

apt-repo: ## Make a signed apt repository of dist/ in dist/apt (KEY=id of your gpg key)
	@./packaging/apt-repo.sh dist dist/apt $(KEY)

packages-lint: host-packages ## Have lintian, rpmlint and systemd-analyze judge packages and units, and make them again, to the byte
	@$(BACKGROUND) ./packaging/lint.sh build/packages
	@VERSION='$(VERSION)' COMMIT='$(COMMIT)' DATE='$(DATE)' $(BACKGROUND) ./packaging/rebuild.sh host-packages build/packages
dist-lint: setup ## Have the packages in dist/, for all architectures, judged likewise
	@./packaging/lint.sh dist
	@VERSION='$(VERSION)' COMMIT='$(COMMIT)' DATE='$(DATE)' ./packaging/rebuild.sh packages dist

# Only one apt-get can run at a time. So in tests, scripts install their tools after the set-up.
after-setup := $(if $(filter-out packages install release apt-repo,$(MAKECMDGOALS)),setup)

# The programs with the dashboard, which "build" leaves out on a machine without npm.
ifneq ($(shell command -v npm),)
with-dashboard: build
else
with-dashboard: $(after-setup)
	@./packaging/need.sh npm=npm
	@$(MAKE) build
endif

# Go touches the programs in every build. This file changes only if the packages would change.
build/inputs: with-dashboard bin/nfpm
	@mkdir -p build && ln -sfn ../bin build/bin-$(HOST)
	@{ for program in $(PROGRAMS) nfpm; do go tool buildid bin/$$program; done; \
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

test-packages: host-packages build/next.done build/apt-0.2.0.done build/apt-0.3.0.done

# To upgrade to: the same source as a later release, which knows one more format of the daemons' data
# and has one more line in their configuration files.
FORMATS := github.com/cuemby/warren/internal/dataformat
build/next.done: build/apt.done
	@$(call compile-programs,$(HOST),build/next/,-X $(IDENTITY).Version=v999.0.0 -X $(FORMATS).manager=4 -X $(FORMATS).agent=2)
	@rm -rf build/next/documents && cp -r build/documents build/next/documents
	@for daemon in manager agent ingress; do echo '# The later release says more.' >>build/next/documents/$$daemon.yaml; done
	@echo 4 >build/next/documents/manager.format && echo 2 >build/next/documents/agent.format
	@NFPM=bin/nfpm VERSION=v999.0.0 COMMIT_TIME='$(COMMIT_TIME)' ./packaging/build.sh $(HOST) build/next build/next/documents build/next
	@cp build/packages/*.deb build/next
	@$(call test-repository,build/next,build/apt-next)
	@touch $@

# To upgrade from: the packages of releases. They wait for the programs, whose compiled dependencies
# they share.
build/apt-0.2.0.done: commit := 80cac161
build/apt-0.3.0.done: commit := b817fa5b
build/apt-%.done: test/released/packages.sh packaging/apt-repo.sh | build/inputs $(after-setup)
	@$(call timed,packages of $*,released=$$(./test/released/packages.sh $(commit)); $(call test-repository,"$$released",build/apt-$*))
	@touch $@

# Compiles the programs if they are for another architecture, and packs them: architecture, folder.
define build-packages
	$(if $(filter-out $(HOST),$(1)),$(call compile-programs,$(1),build/bin-$(1)/);) \
	NFPM=bin/nfpm VERSION='$(VERSION)' COMMIT_TIME='$(COMMIT_TIME)' ./packaging/build.sh $(1) build/bin-$(1) build/documents $(2)
endef

# Makes an apt repository with a temporary key, and prints only errors: packages, repository.
test-repository = rm -rf $(2); output=$$(./packaging/apt-repo.sh $(1) $(2) 2>&1) || { echo "$$output" >&2; exit 1; }
