# Configuration of nfpm for this package. packaging/build.sh replaces the variables.
name: warren-agent
arch: ${ARCH}
platform: linux
version: ${VERSION}
version_schema: none
release: ${RELEASE}
section: admin
priority: optional
maintainer: ${MAINTAINER}
vendor: Cuemby
homepage: https://github.com/cuemby/warren
license: Apache-2.0
description: |
  Warren agent, which runs the cluster's containers on this machine
  Warren runs containers on many machines. Each of these machines runs an agent.
  The agent uses containerd to run the containers that the managers assign to
  the machine, and connects them to the containers on other machines.
recommends: [warrenctl]
umask: 0o022
contents:
  - {src: "${BIN}/warren-agent", dst: /usr/bin/warren-agent, expand: true, file_info: {mode: 0755}}
  - {src: "${BIN}/warren-restic", dst: /usr/libexec/warren-agent/restic, expand: true, file_info: {mode: 0755}}
  - {src: "${WORK}/agent.yaml", dst: /etc/warren/agent.yaml, expand: true, type: config|noreplace, file_info: {mode: 0644}}
  - {src: packaging/needrestart.conf, dst: /etc/needrestart/conf.d/warren.conf, type: config, packager: deb, file_info: {mode: 0644}}
  - {src: systemd/warren-agent.service, dst: /usr/lib/systemd/system/warren-agent.service, file_info: {mode: 0644}}
  - {src: systemd/warren-shutdown.service, dst: /usr/lib/systemd/system/warren-shutdown.service, file_info: {mode: 0644}}
  - {src: systemd/warren-wireguard.service, dst: /usr/lib/systemd/system/warren-wireguard.service, file_info: {mode: 0644}}
  - {src: systemd/warren-wireguard.socket, dst: /usr/lib/systemd/system/warren-wireguard.socket, file_info: {mode: 0644}}
  - {src: systemd/warren-agent.sysusers, dst: /usr/lib/sysusers.d/warren-agent.conf, file_info: {mode: 0644}}
  - {src: systemd/warren-agent.tmpfiles, dst: /usr/lib/tmpfiles.d/warren-agent.conf, file_info: {mode: 0644}}
  - {src: packaging/hooks/hetzner, dst: /usr/share/warren/hooks/hetzner, file_info: {mode: 0755}}
  - {src: packaging/hooks/digitalocean, dst: /usr/share/warren/hooks/digitalocean, file_info: {mode: 0755}}
  - {src: "${WORK}/man8/warren-agent.8.gz", dst: /usr/share/man/man8/warren-agent.8.gz, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: "${WORK}/man8/warren-agent.8.gz", dst: /usr/share/man/man8/warren-agent.8.gz, expand: true, packager: rpm, type: doc, file_info: {mode: 0644}}
  - {src: "${WORK}/notices/warren-agent.gz", dst: /usr/share/doc/warren-agent/THIRD-PARTY.gz, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: "${WORK}/notices/warren-agent.gz", dst: /usr/share/doc/warren-agent/THIRD-PARTY.gz, expand: true, packager: rpm, type: doc, file_info: {mode: 0644}}
  - {src: "${WORK}/copyright", dst: /usr/share/doc/warren-agent/copyright, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: "${WORK}/changelog.gz", dst: /usr/share/doc/warren-agent/changelog.gz, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: packaging/deb/warren-agent.lintian, dst: /usr/share/lintian/overrides/warren-agent, packager: deb, file_info: {mode: 0644}}
  # dpkg creates folders and removes empty ones. rpm does this only for folders that belong to a
  # package.
  - {dst: /etc/warren, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/warren, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/warren/hooks, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/libexec/warren-agent, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/doc/warren-agent, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/licenses/warren-agent, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {src: LICENSE, dst: /usr/share/licenses/warren-agent/LICENSE, type: license, packager: rpm, file_info: {mode: 0644}}
overrides:
  deb:
    # `warrenctl cluster upgrade` refuses to install a daemon that cannot read the data on a machine.
    provides: [warren-agent-format (= ${FORMAT})]
    recommends: [warrenctl, apparmor]
    depends: ["init-system-helpers (>= 1.54)", "systemd (>= 249)", "containerd (>= 1.6) | containerd.io", "runc | containerd.io", iptables]
    scripts: {postinstall: "${WORK}/deb/warren-agent.postinst", preremove: "${WORK}/deb/warren-agent.prerm", postremove: "${WORK}/deb/warren-agent.postrm"}
  rpm:
    provides: [warren-agent-format = ${FORMAT}]
    depends: ["systemd >= 249", "(containerd or containerd.io)", "(runc or containerd.io)", iptables]
    # Fedora has two packages that provide iptables.
    suggests: [iptables-nft]
    scripts: {postinstall: "${WORK}/rpm/warren-agent.post", preremove: "${WORK}/rpm/warren-agent.preun", postremove: "${WORK}/rpm/warren-agent.postun"}
rpm:
  buildhost: warren
  group: System Environment/Daemons
  summary: Warren agent, which runs the cluster's containers on this machine
