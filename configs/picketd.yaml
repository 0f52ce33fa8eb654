# Configuration of picketd, /etc/picket/picketd.yaml. Every key is here, with its default behind a "#"; take the "#" away to change
# it. No file means all defaults. Each key is a flag (--api.listen) and an environment variable (PICKET_API_LISTEN) too:
# flag before environment before file before default. Paths are absolute.
#
# `picketd check` says what is wrong with this file and with the manifests. The file is read again when it changes and on SIGHUP
# (systemctl reload picketd); node.labels, node.taints, cluster.join and log act at once, anything else needs a restart, which stops
# no container. A file that has errors, is empty or has gone is refused as a whole, and what was there before stays, also over a
# restart or a boot (to go back to the defaults, leave a comment in it). New certificates and gossip keys are taken up by themselves.

node:
  # The name of this host in the fleet. Default: its hostname in lower case; once it has run with a certificate, the name in that.
  #name: host-01
  # Labels and taints that DaemonSets are placed by. What is named here cannot be changed with picket label and picket taint.
  #labels: {}          # such as {disktype: ssd, topology.kubernetes.io/zone: a}
  #taints: []          # such as ["dedicated=gpu:NoSchedule"]
  # When the host reports MemoryPressure, DiskPressure and PIDPressure, in the form of a kubelet's evictionHard. A signal that is not listed
  # keeps its default (docs/resource-pressure.md); 0 disables it. No pod is evicted.
  #pressureThresholds: {}   # such as {nodefs.available: 5%, imagefs.available: 20Gi}

# Gossip with the other hosts. Without join, and without a certificate in api.pki, this host is a fleet of one.
cluster:
  # The fleet that this host is in. Default: the name in its certificates; a host that is already in a fleet keeps that name.
  # To move a host to another fleet, run picket leave first (docs/hosts.md).
  #name: ""
  # tcp and udp. Default: 127.0.0.1:9745 in a fleet of one, else 0.0.0.0:9745.
  #bind: 127.0.0.1:9745
  # IP:port under which the others reach this host. Default: the source address towards the first host of join.
  #advertise: ""
  # Some hosts of the fleet, as host:port, dns+name:port for every address of a name, or file:/path of a list of them. This host
  # may be among them: every host can have the same list. Default: the file seeds in api.pki, which picket join writes.
  #join: []            # such as ["10.0.0.1:9745", "dns+picket.lan:9745"]
  # The network between the hosts: lan, wan, or local when all agents are on one machine.
  #profile: lan
  # The keys that encrypt gossip. "" leaves it unencrypted.
  #gossipKeys: /etc/picket/pki/gossip.keys
  # A host that is out of reach for so long counts as no member until it returns; nothing is stopped because of it.
  #reapAfter: 72h

# The API that picket and kubectl talk to.
api:
  # mTLS. Default: 127.0.0.1:9746 in a fleet of one, else 0.0.0.0:9746.
  #listen: 127.0.0.1:9746
  # host:port under which other hosts and users reach it. Default: the source address towards the first host of cluster.join.
  #advertise: ""
  # Whoever may open this socket is admin, which is as good as root. Default: picket.sock in runDir.
  #socket: /run/picket/picket.sock
  # This host's certificates, from picket init, picket join or picket pki. Without them the agent makes a CA of its own in dataDir/pki.
  #pki: /etc/picket/pki

# /metrics, /sd, /healthz, /readyz.
metrics:
  #listen: 0.0.0.0:9747
  # TLS, client certificates and passwords for it: a file as Prometheus' --web.config.file. "": plain HTTP for all.
  #webConfig: ""       # such as /etc/picket/metrics-web.yaml

# The API for the pods of this host: tokens, RBAC and the name kubernetes.default.svc (docs/pod-api.md).
podAPI:
  # An IPv4 address that nothing in your network uses. It may be the same on every host. "" turns the API off: pods get no token.
  #address: 10.87.0.1

# The fleet in a browser, for a team (docs/dashboard.md). picket dashboard needs no configuration.
dashboard:
  # Where a reverse proxy or browsers reach it, with TLS. "": it is not served.
  #listen: ""          # such as 10.0.0.1:9748
  # The name in the proxy's certificate. The proxy says who the user is.
  #proxy: ""
  # A certificate that browsers trust, and its key. Users then need no proxy, but certificates of their own.
  #certificate: ""     # such as /etc/picket/dashboard.crt
  #key: ""             # such as /etc/picket/dashboard.key

runtime:
  # containerd's socket, and the namespace there in which picket keeps to itself.
  #address: /run/containerd/containerd.sock
  #namespace: picket
  # containerd's snapshotter, which makes the file systems of images and containers: overlayfs, btrfs, zfs, native... Default: the one
  # that its CRI plugin has, else the first that works on this host. Containers that are there keep theirs.
  #snapshotter: ""
  # Image archives (docker save, ctr images export) put here are imported and need no registry. Default: images in dataDir.
  #imagesDir: /var/lib/picket/images
  # Mirrors and certificates of registries, as containerd's hosts.toml files.
  #hostsDir: /etc/containerd/certs.d
  # CNI plugins are looked for in these directories, in this order. The built-in bridge needs none where iptables is installed.
  #cniBin: [/opt/cni/bin, /usr/lib/cni, /usr/libexec/cni]
  # A CNI configuration for the pods' network. "": a built-in bridge on podCIDR, which may be the same on every host.
  #cniConf: ""
  # Pods with both kinds of addresses: 10.88.0.0/16,fd00:88::/64. Podman's default network is 10.88.0.0/16, too: beside it, name another.
  #podCIDR: 10.88.0.0/16
  # The containers' logs, where log shippers expect them. Default: /var/log/picket/pods where a kubelet runs, else /var/log/pods.
  #podLogs: /var/log/pods
  #containerLogs: /var/log/containers
  # Default: picket-logger beside picketd, then the one in $PATH.
  #loggerPath: ""
  # The MTU of the pods on the built-in bridge. 0: the MTU of the host's uplink.
  #podMTU: 0
  # picketd tests whether the firewall forwards the pods' traffic, with a packet that does not leave the host (docs/network.md), and whether
  # pods can connect to the API for pods. true turns both off.
  #skipFirewallCheck: false
  # A container's log is rotated at this size, and this many files are kept. A change applies to containers that start afterwards.
  #containerLogMaxSize: 10Mi
  #containerLogMaxFiles: 5
  # Unused images are removed when their disk is this full (100: only for a pull that lacks space), down to the low threshold, but none
  # that is younger than the minimum age. 0 selects the default.
  #imageGCHighThresholdPercent: 85
  #imageGCLowThresholdPercent: 80
  #imageMinimumGCAge: 2m
  # Bytes per second at which this host sends images to other hosts. Default: half the speed of its physical network interface, or of
  # 1 Gbit/s where that is unknown, as in a virtual machine or on a VPN.
  #imageUploadRate: ""   # such as 50Mi
  # Registry logins of this host, in Docker's format, with credential helpers. Default: the first file that a kubelet would find.
  #dockerConfig: ""      # such as /root/.docker/config.json
  # A kubelet's credential providers: their CredentialProviderConfig, and the directory of their programs.
  #imageCredentialProviderConfig: ""
  #imageCredentialProviderBinDir: ""

# Manifests in this directory (*.yaml, *.yml, *.json) are applied whenever they change. Removing a file deletes nothing until picket prune.
#manifests: /etc/picket/manifests.d
# Whether manifests in its subdirectories are applied too, such as the output of helm template --output-dir. If not, they are reported.
#manifestsRecursive: false
# Whether this door runs picket prune by itself, once the files on all doors have been unchanged for five minutes. Plain hosts ignore it.
#manifestsPrune: false

# The agent's state, for root alone: it holds Secrets and keys. seccompProfile.localhostProfile names a file below its
# directory seccomp or, if there is none, below /var/lib/kubelet/seccomp.
#dataDir: /var/lib/picket

# The key that encrypts Secrets in dataDir. Default: systemd's credential state.key, else /etc/picket/state.key, which picketd makes at its
# first start. Keep a copy away from the host (docs/secrets.md).
#stateKey: ""

# What ends with a reboot: the socket, the pods' namespaces.
#runDir: /run/picket

log:
  # debug, info, warn or error.
  #level: info
  # text or json.
  #format: text

# The audit log: who has changed what, and who has read Secrets.
audit:
  # "": in the agent's own log, whatever log.level is. A file has mode 0600; logrotate may move it.
  #file: ""            # such as /var/log/picket-audit.log
  # Of the file: text or json. In the agent's own log, log.format counts.
  #format: text
