# Configuration of nfpm for this package. packaging/build.sh replaces the variables.
name: warren-manager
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
  Warren manager, which stores the cluster's state and schedules containers
  Warren runs containers on many machines. One to seven machines run a manager.
  The managers store the replicated state of the cluster, serve its API and
  decide where containers run. Containers run on machines with the package
  warren-agent.
recommends: [warrenctl, git]
umask: 0o022
contents:
  - {src: "${BIN}/warren-manager", dst: /usr/bin/warren-manager, expand: true, file_info: {mode: 0755}}
  - {src: "${BIN}/warren-restic", dst: /usr/libexec/warren-manager/restic, expand: true, file_info: {mode: 0755}}
  - {src: "${WORK}/manager.yaml", dst: /etc/warren/manager.yaml, expand: true, type: config|noreplace, file_info: {mode: 0644}}
  - {src: systemd/warren-manager.service, dst: /usr/lib/systemd/system/warren-manager.service, file_info: {mode: 0644}}
  - {src: systemd/warren-git-fetch.socket, dst: /usr/lib/systemd/system/warren-git-fetch.socket, file_info: {mode: 0644}}
  - {src: systemd/warren-git-fetch@.service, dst: /usr/lib/systemd/system/warren-git-fetch@.service, file_info: {mode: 0644}}
  - {src: systemd/warren-git-deploy.socket, dst: /usr/lib/systemd/system/warren-git-deploy.socket, file_info: {mode: 0644}}
  - {src: systemd/warren-git-deploy@.service, dst: /usr/lib/systemd/system/warren-git-deploy@.service, file_info: {mode: 0644}}
  - {src: systemd/warren-manager.sysusers, dst: /usr/lib/sysusers.d/warren-manager.conf, file_info: {mode: 0644}}
  - {src: systemd/warren-manager.tmpfiles, dst: /usr/lib/tmpfiles.d/warren-manager.conf, file_info: {mode: 0644}}
  - {src: "${WORK}/man8/warren-manager.8.gz", dst: /usr/share/man/man8/warren-manager.8.gz, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: "${WORK}/man8/warren-manager.8.gz", dst: /usr/share/man/man8/warren-manager.8.gz, expand: true, packager: rpm, type: doc, file_info: {mode: 0644}}
  - {src: "${WORK}/notices/warren-manager.gz", dst: /usr/share/doc/warren-manager/THIRD-PARTY.gz, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: "${WORK}/notices/warren-manager.gz", dst: /usr/share/doc/warren-manager/THIRD-PARTY.gz, expand: true, packager: rpm, type: doc, file_info: {mode: 0644}}
  - {src: "${WORK}/copyright", dst: /usr/share/doc/warren-manager/copyright, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: "${WORK}/changelog.gz", dst: /usr/share/doc/warren-manager/changelog.gz, expand: true, packager: deb, file_info: {mode: 0644}}
  - {src: packaging/deb/warren-manager.lintian, dst: /usr/share/lintian/overrides/warren-manager, packager: deb, file_info: {mode: 0644}}
  # dpkg creates folders and removes empty ones. rpm does this only for folders that belong to a
  # package.
  - {dst: /etc/warren, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/libexec/warren-manager, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/doc/warren-manager, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {dst: /usr/share/licenses/warren-manager, type: dir, packager: rpm, file_info: {mode: 0755}}
  - {src: LICENSE, dst: /usr/share/licenses/warren-manager/LICENSE, type: license, packager: rpm, file_info: {mode: 0644}}
overrides:
  deb:
    # `warrenctl cluster upgrade` refuses to install a daemon that cannot read the data on a machine.
    provides: [warren-manager-format (= ${FORMAT})]
    depends: ["init-system-helpers (>= 1.54)", "systemd (>= 249)", tzdata]
    scripts: {postinstall: "${WORK}/deb/warren-manager.postinst", preremove: "${WORK}/deb/warren-manager.prerm", postremove: "${WORK}/deb/warren-manager.postrm"}
  rpm:
    provides: [warren-manager-format = ${FORMAT}]
    depends: ["systemd >= 249", tzdata]
    scripts: {postinstall: "${WORK}/rpm/warren-manager.post", preremove: "${WORK}/rpm/warren-manager.preun", postremove: "${WORK}/rpm/warren-manager.postun"}
rpm:
  buildhost: warren
  group: System Environment/Daemons
  summary: Warren manager, which stores the cluster's state and schedules containers
