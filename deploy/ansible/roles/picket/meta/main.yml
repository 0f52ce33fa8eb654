galaxy_info:
  author: The picket authors
  description: Installs and configures picket, which runs Kubernetes DaemonSets without Kubernetes
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - {name: Debian, versions: [bookworm]}
dependencies: []
