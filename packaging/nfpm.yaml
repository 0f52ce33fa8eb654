# Contents of the deb and rpm packages. packaging/build fills in the variables; $STAGE has what it built.
name: picket
arch: ${ARCH}
version: ${VERSION}
release: ${BUILD}
section: admin
priority: optional
maintainer: The picket authors <picketd@users.noreply.github.com>
homepage: https://github.com/picketd/picket
license: Apache-2.0
description: |
  Kubernetes DaemonSets on plain Linux servers, without Kubernetes
  picket keeps a daemon, such as a log shipper or an exporter, running on every
  server. You write ordinary DaemonSet manifests and apply them with kubectl,
  Helm or the picket command. One agent per server, picketd, runs the containers
  with containerd. There is no control plane to operate: the agents replicate
  the configuration among themselves.
umask: 0o022

contents:
  - {src: "${STAGE}/bin/picket", dst: /usr/bin/picket, expand: true}
  - {src: "${STAGE}/bin/picketd", dst: /usr/bin/picketd, expand: true}
  - {src: "${STAGE}/bin/picket-logger", dst: /usr/bin/picket-logger, expand: true}
  - {src: "${STAGE}/lib/systemd/system", dst: /usr/lib/systemd/system, type: tree, expand: true}
  - {src: "${STAGE}/lib/systemd/network/05-picket.network", dst: /usr/lib/systemd/network/05-picket.network, expand: true}
  - {src: "${STAGE}/lib/NetworkManager/conf.d/80-picket.conf", dst: /usr/lib/NetworkManager/conf.d/80-picket.conf, expand: true}
  - {src: "${STAGE}/share/man", dst: /usr/share/man, type: tree, expand: true}
  - {src: "${STAGE}/share/doc/picket", dst: /usr/share/doc/picket, type: tree, expand: true}
  - {src: "${STAGE}/share/picket", dst: /usr/share/picket, type: tree, expand: true}
  - {src: "${STAGE}/share/bash-completion/completions/picket", dst: /usr/share/bash-completion/completions/picket, expand: true}
  - {src: "${STAGE}/share/fish/vendor_completions.d/picket.fish", dst: /usr/share/fish/vendor_completions.d/picket.fish, expand: true}
  - {src: "${STAGE}/share/zsh/site-functions/_picket", dst: /usr/share/zsh/vendor-completions/_picket, expand: true, packager: deb}
  - {src: "${STAGE}/share/zsh/site-functions/_picket", dst: /usr/share/zsh/site-functions/_picket, expand: true, packager: rpm}
  - {src: configs/picketd.yaml, dst: /etc/picket/picketd.yaml, type: config|noreplace, file_info: {mode: 0644}}
  - {dst: /etc/picket/manifests.d, type: dir, file_info: {mode: 0700}}
  - {dst: /etc/picket/pki, type: dir, file_info: {mode: 0700}}
  - {src: "${STAGE}/changelog.gz", dst: /usr/share/doc/picket/changelog.Debian.gz, expand: true, packager: deb}
  - {src: packaging/deb/copyright, dst: /usr/share/doc/picket/copyright, packager: deb, file_info: {mode: 0644}}
  - {src: packaging/deb/lintian-overrides, dst: /usr/share/lintian/overrides/picket, packager: deb, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/licenses/picket/LICENSE, type: license, packager: rpm, file_info: {mode: 0644}}

overrides:
  deb:
    depends:
      - containerd | containerd.io
      - runc | containerd.io
      - iptables
    recommends:
      - containernetworking-plugins | kubernetes-cni
    scripts:
      postinstall: packaging/deb/postinst
      preremove: packaging/deb/prerm
      postremove: packaging/deb/postrm
  rpm:
    depends:
      - containerd
      - (runc or containerd.io) # on RHEL, Docker's package contains runc, but conflicts with that name and does not provide it
      - iptables
    recommends: # only runtime.cniConf needs them, and RHEL 10 has no such package
      - containernetworking-plugins
    scripts:
      postinstall: packaging/rpm/post
      preremove: packaging/rpm/preun
      postremove: packaging/rpm/postun
rpm:
  group: System Environment/Daemons
  buildhost: localhost
