# The Debian and the RPM package. `make packages` runs nfpm (nfpm.goreleaser.com) with this file.
# packaging/stage fills the directory by `make install`, so a package installs the same files as
# an installation by hand.
#
# /etc/iwx/iwx.toml is not in the packages. iwx-cluster-setup writes it, with every key commented
# out. So an upgrade cannot overwrite changes, never has to ask about them, and brings better
# defaults to servers that have not changed them.

name: iwx
version: ${VERSION}
version_schema: none
arch: ${ARCH}
platform: linux
section: admin
priority: optional
maintainer: the iwx authors <iwx@iwx.example>
license: MIT
description: |
  tools for a small web and mail hosting cluster
  Small Unix tools that turn a few Linux servers into one web and mail hosting
  cluster. One server is the cluster manager, the others are its nodes. Every
  node replays the commands that are queued on the manager, once and in order,
  and retries a command that fails until it succeeds.
  .
  The package starts no services. Run iwx-cluster-setup to set up a server.

contents:
  - {src: deb/, dst: /, type: tree, packager: deb}
  - {src: rpm/, dst: /, type: tree, packager: rpm}
  - {src: needrestart.conf, dst: /etc/needrestart/conf.d/iwx.conf, type: config|noreplace}

deb:
  compression: none # packaging/compress follows

rpm:
  group: System Environment/Daemons
  summary: Command queue and membership for a cluster of web servers
  compression: zstd:1 # likewise
  buildhost: localhost # the default is the name of the machine, with which no two builds are equal

overrides:
  deb:
    depends:
      - default-systemd-sysusers | systemd-sysusers
      - default-systemd-tmpfiles | systemd-tmpfiles
    recommends: [cron | cron-daemon, default-dbus-system-bus | dbus-system-bus, nfs-common, nftables, openssl]
    suggests: [nfs-kernel-server, corosync, haproxy, restic, rsync]
    scripts:
      preinstall: scripts/deb/preinst
      postinstall: scripts/deb/postinst
      preremove: scripts/deb/prerm
      postremove: scripts/deb/postrm
  rpm:
    depends: [systemd]
    recommends: [cronie, nfs-utils, nftables, openssl]
    suggests: [haproxy, ipvsadm, selinux-policy-targeted] # the policy comes before the module for it
    scripts:
      preinstall: scripts/rpm/pre
      postinstall: scripts/rpm/post
      preremove: scripts/rpm/preun
      postremove: scripts/rpm/postun
