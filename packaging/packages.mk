# The targets that make packages. The Makefile includes this file.

##@ Packages

packages: build bin/nfpm ## Make .deb and .rpm packages for amd64 and arm64 in dist/ (ARCHES="amd64")
	@rm -rf dist/*.deb dist/*.rpm
	@$(foreach arch,$(ARCHES),$(call build-packages,$(arch),dist);)
	@cd dist && sha256sum *.deb *.rpm >SHA256SUMS
	@ls -sh1 dist/*.deb dist/*.rpm

apt-repo: ## Make a signed apt repository of dist/ in dist/apt (KEY=id of your gpg key)
	@./packaging/apt-repo.sh dist dist/apt $(KEY)

# What tests install: of the host's architecture alone, and packed quickly.
host-packages test-packages: export COMPRESSION := gzip:1
host-packages: setup build bin/nfpm
	@$(call build-packages,$(HOST),build/packages)
	@rm -rf build/apt && ./packaging/apt-repo.sh build/packages build/apt >/dev/null 2>&1

# And, to upgrade to, the same as a later release, which knows one more format of what daemons keep
# and has a line more in their configuration files. And, to upgrade from, the released packages.
FORMATS := github.com/cuemby/warren/internal/dataformat
test-packages: host-packages
	@$(call compile-programs,$(HOST),build/next/,-X $(IDENTITY).Version=v999.0.0 -X $(FORMATS).manager=4 -X $(FORMATS).agent=2)
	@rm -rf build/next/documents && cp -r build/documents build/next/documents
	@for daemon in manager agent ingress; do echo '# The later release says more.' >>build/next/documents/$$daemon.yaml; done
	@echo 4 >build/next/documents/manager.format && echo 2 >build/next/documents/agent.format
	@NFPM=bin/nfpm VERSION=v999.0.0 COMMIT_TIME='$(COMMIT_TIME)' ./packaging/build.sh $(HOST) build/next build/next/documents build/next
	@cp build/packages/*.deb build/next
	@rm -rf build/apt-next && ./packaging/apt-repo.sh build/next build/apt-next >/dev/null 2>&1
	@released=$$(./test/released/packages.sh 80cac161) && ln -sfn "$$released" build/released
	@rm -rf build/apt-released && ./packaging/apt-repo.sh build/released build/apt-released >/dev/null 2>&1

packages-lint: host-packages ## Have lintian, rpmlint and systemd-analyze judge packages and units, and make them again, to the byte
	@$(BACKGROUND) ./packaging/lint.sh build/packages
	@VERSION='$(VERSION)' COMMIT='$(COMMIT)' DATE='$(DATE)' $(BACKGROUND) ./packaging/rebuild.sh host-packages build/packages
dist-lint: setup ## Have the packages in dist/, for all architectures, judged likewise
	@./packaging/lint.sh dist
	@VERSION='$(VERSION)' COMMIT='$(COMMIT)' DATE='$(DATE)' ./packaging/rebuild.sh packages dist

# The programs for another architecture, what they say of themselves (which is the same on all), and
# packages of both: architecture, folder.
define build-packages
	$(if $(filter $(HOST),$(1)),mkdir -p build && ln -sfn ../bin build/bin-$(1),$(call compile-programs,$(1),build/bin-$(1)/)); \
	for program in $(PROGRAMS); do go run -tags documents ./cmd/$$program build/documents; done; \
	NFPM=bin/nfpm VERSION='$(VERSION)' COMMIT_TIME='$(COMMIT_TIME)' ./packaging/build.sh $(1) build/bin-$(1) build/documents $(2)
endef
