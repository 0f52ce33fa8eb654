# The configuration of picketd, /etc/picket/picketd.yaml. Every key is listed with its default value. To change a key, remove the "#"
# in front of it. Without this file, all keys have their defaults. Paths must be absolute.
#
# Every key is also a flag (--api.listen) and an environment variable (PICKET_API_LISTEN: upper case, with underscores for dots). A flag
# overrides the environment, and the environment overrides this file.
#
# Run `picketd check` to validate this file and the manifests. picketd reloads this file when it changes and on SIGHUP
# (systemctl reload picketd). Changes to node.labels, node.taints, cluster.join, prometheus, oidc and log take effect immediately. Other
# keys need a restart, which does not stop any container. New certificates and gossip keys are reloaded automatically.
#
# If this file becomes invalid or empty, or is removed, picketd keeps the last valid configuration, even after a restart or a reboot.
# To return to the defaults, leave only a comment in the file.

# This host's name, labels and taints.
node:
  # The name of this host in the fleet.
  # Default: the hostname in lowercase or, once picketd has run with a certificate, the name in that certificate.
  #name: host-01
  # The labels of this host, which DaemonSets can select. picket label cannot change the labels that are set here.
  #labels: {}          # such as {disktype: ssd, topology.kubernetes.io/zone: a}
  # The taints of this host, as key=value:Effect or key:Effect. picket taint cannot change the taints that are set here.
  #taints: []          # such as ["dedicated=gpu:NoSchedule"]
  # The thresholds at which the host reports MemoryPressure, DiskPressure and PIDPressure, in the format of a kubelet's evictionHard.
  # A signal that is not listed keeps its default, and 0 disables a signal. No pod is evicted. See docs/resource-pressure.md.
  #pressureThresholds: {}   # such as {nodefs.available: 5%, imagefs.available: 20Gi}

# Gossip with the other hosts. A host with neither cluster.join nor a certificate in api.pki is a standalone host.
cluster:
  # The name of the fleet. To move a host to another fleet, run picket leave first. See docs/hosts.md.
  # Default: the name in the host's certificates. A host that is already in a fleet keeps that fleet's name.
  #name: ""
  # The IP address and port on which picketd listens for gossip, over TCP and UDP.
  # Default: 127.0.0.1:9745 on a standalone host, otherwise 0.0.0.0:9745.
  #bind: 127.0.0.1:9745
  # The IP address and port to which other hosts send gossip for this host.
  # Default: the source address of the route to the first host in cluster.join.
  #advertise: ""
  # Some hosts of the fleet to contact. An entry is host:port, dns+name:port for all addresses of a DNS name, or file:/path for a file
  # that lists hosts. The list may include this host, so all hosts can use the same list.
  # Default: the file seeds in api.pki, which picket join writes.
  #join: []            # such as ["10.0.0.1:9745", "dns+picket.lan:9745"]
  # The type of network between the hosts, which sets the timeouts of gossip: lan, wan, or local if all agents run on one machine.
  #profile: lan
  # The file with the keys that encrypt gossip. If it is "", gossip is not encrypted.
  #gossipKeys: /etc/picket/pki/gossip.keys
  # How long a host may be unreachable before it no longer counts as a member. It counts again when it returns. No pod is stopped.
  #reapAfter: 72h

# The API that picket and kubectl use.
api:
  # The IP address and port of the API. Clients authenticate with certificates (mutual TLS).
  # Default: 127.0.0.1:9746 on a standalone host, otherwise 0.0.0.0:9746.
  #listen: 127.0.0.1:9746
  # The host and port at which other hosts and users reach this host's API.
  # Default: the source address of the route to the first host in cluster.join.
  #advertise: ""
  # The Unix socket of the API. Anyone who can open the socket has the role admin, which is equivalent to root.
  # Default: picket.sock in runDir.
  #socket: /run/picket/picket.sock
  # The directory of this host's certificates, from picket init, picket join or picket pki. If it has no certificates, picketd
  # generates its own CA in the directory pki below dataDir.
  #pki: /etc/picket/pki

# The listener for /metrics, /sd, /healthz and /readyz. See docs/metrics.md.
metrics:
  # The IP address and port of the listener.
  #listen: 0.0.0.0:9747
  # A file that enables TLS, client certificates or passwords, in the format of Prometheus' --web.config.file. If it is "", the
  # listener serves plain HTTP without authentication.
  #webConfig: ""       # such as /etc/picket/metrics-web.yaml

# Where a door runs the queries of the annotation picket.io/wave-check. Other hosts ignore it. Changes need no restart.
prometheus:
  # The address of Prometheus, or of a server with the same API.
  #url: ""             # such as http://prometheus.lan:9090
  # A file with TLS settings and credentials, in the format of Prometheus' http_config.
  #httpConfig: ""      # such as /etc/picket/prometheus-client.yaml

# Logins with OpenID Connect at a door. Other hosts ignore it. Changes need no restart. See docs/sso.md.
oidc:
  # The issuers whose ID tokens the door accepts. Each has url, audience, rules, and optionally usernameClaim and caFile.
  #issuers: []

# The API for the pods of this host, with tokens, RBAC and the name kubernetes.default.svc. See docs/kubernetes.md.
podAPI:
  # An IPv4 address that nothing in your network uses. It may be the same on every host. If it is "", the pod API is disabled and pods
  # get no token.
  #address: 10.87.0.1

# A shared web dashboard for a team. The command picket dashboard needs no configuration. See docs/dashboard.md.
dashboard:
  # The IP address and port at which a reverse proxy or browsers reach the dashboard, with TLS. If it is "", no dashboard is served.
  #listen: ""          # such as 10.0.0.1:9748
  # The name in the client certificate of the reverse proxy. The proxy identifies the user in the headers X-Remote-User and
  # X-Remote-Group.
  #proxy: ""
  # A server certificate that browsers trust. With it, users need no proxy, and authenticate with their own client certificates.
  #certificate: ""     # such as /etc/picket/dashboard.crt
  # The private key of dashboard.certificate.
  #key: ""             # such as /etc/picket/dashboard.key

# containerd, images, the pod network and the logs of containers.
runtime:
  # The socket of containerd.
  #address: /run/containerd/containerd.sock
  # The containerd namespace of picket's containers and images.
  #namespace: picket
  # The containerd snapshotter that creates the file systems of images and containers, such as overlayfs, btrfs, zfs or native.
  # Existing containers keep their snapshotter.
  # Default: the snapshotter of containerd's CRI plugin, otherwise the first snapshotter that works on this host.
  #snapshotter: ""
  # picketd imports the image archives (docker save, ctr images export) in this directory. Imported images need no registry.
  # Default: images in dataDir.
  #imagesDir: /var/lib/picket/images
  # The directory of containerd's hosts.toml files, which configure the mirrors and certificates of registries.
  #hostsDir: /etc/containerd/certs.d
  # The directories in which picketd looks for CNI plugins, in order. The built-in bridge needs no plugins if iptables is installed.
  #cniBin: [/opt/cni/bin, /usr/lib/cni, /usr/libexec/cni]
  # A CNI configuration for the pod network: a file, or a directory such as /etc/cni/net.d. Pods without hostNetwork wait until it
  # exists, so a DaemonSet can install it. If it is "", pods use the built-in bridge.
  #cniConf: ""
  # The addresses of the pods on the built-in bridge. They may be the same on every host. For IPv4 and IPv6, write two networks, such
  # as 10.88.0.0/16,fd00:88::/64. Podman also uses 10.88.0.0/16 by default, so choose another network on a host that runs Podman.
  # If the host has a pod range (spec.podCIDR of its Node), that range is used instead. See docs/kubernetes.md.
  # On a host without IPv4, fd00:88::/64 is added to the default.
  #podCIDR: 10.88.0.0/16
  # The directory of the containers' logs, where log shippers expect them.
  # Default: /var/log/pods, or /var/log/picket/pods on a host that runs a kubelet.
  #podLogs: /var/log/pods
  # The directory of symbolic links to the containers' logs.
  #containerLogs: /var/log/containers
  # The path of the program picket-logger, which writes the containers' logs.
  # Default: picket-logger in the directory of picketd, otherwise in $PATH.
  #loggerPath: ""
  # Which packets the host forwards if it did not forward before its first pod on the built-in bridge. With Pods, it forwards only those
  # that pods need. With All, it becomes a router. A host that was a router stays one. See docs/network.md.
  #forwarding: Pods
  # The MTU of the pods on the built-in bridge. If it is 0, pods get the MTU of the host's uplink.
  #podMTU: 0
  # Whether to skip two checks: that the firewall forwards the pods' traffic, and that pods can connect to the pod API. The test packet
  # does not leave the host. See docs/network.md.
  #skipFirewallCheck: false
  # The IP addresses of the DNS servers for pods with dnsPolicy ClusterFirst, which is the default policy. Without any, pods use the
  # host's DNS servers. A change applies to a pod when one of its containers starts. See docs/kubernetes.md.
  #clusterDNS: []      # such as ["10.87.0.1"]
  # The DNS domain of Services and pods.
  #clusterDomain: cluster.local
  # The size at which a container's log file is rotated. A change applies to containers that start afterwards.
  #containerLogMaxSize: 10Mi
  # The number of log files to keep for a container, including the current file. A change applies to containers that start afterwards.
  #containerLogMaxFiles: 5
  # The disk usage at which picketd starts to remove unused images. If it is 100, images are removed only when a pull needs the space.
  # 0 selects the default.
  #imageGCHighThresholdPercent: 85
  # The disk usage at which picketd stops removing unused images. 0 selects the default.
  #imageGCLowThresholdPercent: 80
  # The minimum age of an unused image before picketd removes it. 0 selects the default.
  #imageMinimumGCAge: 2m
  # The maximum rate, in bytes per second, at which this host sends images to other hosts.
  # Default: half the speed of the physical network interface, or half of 1 Gbit/s if the speed is unknown, as in a virtual machine
  # or on a VPN.
  #imageUploadRate: ""   # such as 50Mi
  # A file with this host's registry logins and credential helpers, in Docker's format. See docs/registries.md.
  # Default: the first file that a kubelet would find.
  #dockerConfig: ""      # such as /root/.docker/config.json
  # A kubelet CredentialProviderConfig file. If it is "", no credential providers are used.
  #imageCredentialProviderConfig: ""
  # The directory of the programs that runtime.imageCredentialProviderConfig lists.
  #imageCredentialProviderBinDir: ""
  # A directory of programs that must all accept an image before this host first uses it. See docs/image-verifiers.md.
  #imageVerifiers: ""   # such as /etc/picket/verifiers

# picketd applies the manifests in this directory (*.yaml, *.yml, *.json) whenever they change. Removing a file deletes no objects until
# you run picket prune.
#manifests: /etc/picket/manifests.d
# Whether to apply the manifests in subdirectories too, such as the output of helm template --output-dir. If it is false, picketd
# reports such manifests.
#manifestsRecursive: false
# Whether this door runs picket prune automatically, once the files on all doors have been unchanged for five minutes. Plain hosts
# ignore this key.
#manifestsPrune: false

# The directory of the agent's state. It holds Secrets and keys, so only root may read it. A pod's seccompProfile.localhostProfile is
# a file below its subdirectory seccomp or, if there is none, below /var/lib/kubelet/seccomp.
#dataDir: /var/lib/picket

# The file with the key that encrypts Secrets in dataDir. Keep a copy outside of the host. See docs/secrets.md.
# Default: the systemd credential state.key, otherwise /etc/picket/state.key, which picketd generates at its first start.
#stateKey: ""

# The directory of files that last only until a reboot, such as the socket and the pods' namespaces.
#runDir: /run/picket

# The agent's own log.
log:
  # The lowest level that is logged: debug, info, warn or error.
  #level: info
  # The format of the log: text or json.
  #format: text

# The audit log records who changed which object, and who read Secrets. See docs/reference/audit-log.md.
audit:
  # The file of the audit log. It has the mode 0600, and logrotate may move it. If it is "", the records go to the agent's own log,
  # regardless of log.level.
  #file: ""            # such as /var/log/picket-audit.log
  # The format of audit.file: text or json. In the agent's own log, log.format applies.
  #format: text
