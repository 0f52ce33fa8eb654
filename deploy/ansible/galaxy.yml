namespace: picketd
name: picket
version: 1.4.0
readme: README.md
authors: [The picket authors]
description: Install and upgrade picket, which runs Kubernetes DaemonSets on plain Linux servers
license: [Apache-2.0]
tags: [infrastructure, linux, containers]
repository: https://github.com/picketd/picket
documentation: https://github.com/picketd/picket/blob/main/docs/ansible.md
issues: https://github.com/picketd/picket/issues
