# What a machine can check of how the code should be. `make lint` runs it; `make fmt` repairs the formatting.
version: "2"

run:
  timeout: 10m
  build-tags: [ansible, packages, upgrade]

linters:
  default: none
  enable:
    - depguard
    - errcheck
    - forbidigo
    - govet
    - importas
    - ineffassign
    - misspell
    - revive
    - staticcheck
    - unused
  settings:
    # Who may import whom. Our own packages are exact ($), libraries are prefixes.
    depguard:
      rules:
        picketd:
          list-mode: strict
          files: ["**/cmd/picketd/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/agent$
            - github.com/picketd/picket/agent/manifest$
            - github.com/picketd/picket/internal/release$
            - github.com/coreos/go-systemd/v22/
            - github.com/fsnotify/fsnotify
            - github.com/spf13/
            - go.yaml.in/yaml/v3
            - k8s.io/apimachinery/
        picket:
          list-mode: strict
          files: ["**/cmd/picket/*.go", "!$test"]
          allow:
            - $gostd
            - filippo.io/age
            - golang.org/x/term$
            - github.com/picketd/picket/agent/backup$
            - github.com/picketd/picket/agent/daemonset$
            - github.com/picketd/picket/agent/fleetlevel$
            - github.com/picketd/picket/agent/manifest$
            - github.com/picketd/picket/cluster/pki$
            - github.com/picketd/picket/cmd/picket/internal/start$
            - github.com/picketd/picket/internal/dashboard$
            - github.com/picketd/picket/internal/file$
            - github.com/picketd/picket/internal/release$
            - github.com/picketd/picket/internal/report$
            - github.com/spf13/
            - k8s.io/
        report:
          list-mode: strict
          files: ["**/internal/report/*.go", "!$test"]
          allow:
            - cmp$
            - fmt$
            - slices$
            - strings$
            - github.com/picketd/picket/agent/daemonset$
            - github.com/picketd/picket/agent/fleetlevel$
            - github.com/picketd/picket/cluster/pki$
            - k8s.io/api/
            - k8s.io/apimachinery/
        dashboard: # picketd serves it, too: no client-go
          list-mode: strict
          files: ["**/internal/dashboard/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/agent/daemonset$
            - github.com/picketd/picket/agent/fleetlevel$
            - github.com/picketd/picket/internal/report$
            - k8s.io/api/
            - k8s.io/apimachinery/
        start: # every import would make each command start later
          list-mode: strict
          files: ["**/cmd/picket/internal/start/*.go", "!$test"]
          allow:
            - $gostd
            - k8s.io/kubectl/pkg/util/i18n$
        picket-logger:
          list-mode: strict
          files: ["**/cmd/picket-logger/*.go", "!$test"]
          allow:
            - $gostd
        daemonset:
          list-mode: strict
          files: ["**/agent/daemonset/*.go", "!$test"]
          allow: # the pure core: nothing here can read a clock, a file or a random number, but for time.Now, which forbidigo refuses
            - bytes$
            - cmp$
            - encoding/binary$
            - encoding/hex$
            - encoding/json$
            - errors$
            - fmt$
            - hash$
            - hash/fnv$
            - iter$
            - maps$
            - math$
            - net/netip$
            - slices$
            - sort$
            - strconv$
            - strings$
            - time$
            - crypto/sha1$
            - crypto/sha256$
            - github.com/google/uuid$
            - k8s.io/api/
            - k8s.io/apimachinery/
            - k8s.io/component-helpers/
            - k8s.io/klog/v2$
            - k8s.io/utils/ptr$
        manifest:
          list-mode: strict
          files: ["**/agent/manifest/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/agent/daemonset$
            - github.com/picketd/picket/agent/internal/decodelimit$
            - github.com/distribution/reference
            - github.com/fsnotify/fsnotify
            - go.yaml.in/yaml/v3
            - golang.org/x/sys/
            - golang.org/x/text/
            - k8s.io/api/
            - k8s.io/apimachinery/
            - k8s.io/component-helpers/
            - k8s.io/kubectl/pkg/util/
            - k8s.io/utils/
            - sigs.k8s.io/
        pod:
          list-mode: strict
          files: ["**/agent/pod/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/agent/manifest$
            - github.com/picketd/picket/runtime$
            - github.com/containerd/containerd/v2/contrib/
            - github.com/cyphar/filepath-securejoin/
            - github.com/opencontainers/runtime-spec/
            - golang.org/x/net/http2
            - golang.org/x/sys/
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/health/grpc_health_v1$
            - google.golang.org/protobuf/proto$
            - k8s.io/api/
            - k8s.io/apimachinery/
            - k8s.io/client-go/util/flowcontrol
            - k8s.io/component-helpers/
            - k8s.io/kubectl/pkg/util/
            - k8s.io/utils/
        hostinfo:
          list-mode: strict
          files: ["**/agent/internal/hostinfo/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/prometheus/procfs$
            - golang.org/x/sys/
            - k8s.io/api/
            - k8s.io/apimachinery/
        agent-internal: # none of them knows the loop
          list-mode: strict
          files: ["**/agent/internal/events/*.go", "**/agent/internal/health/*.go", "**/agent/internal/metrics/*.go", "**/agent/internal/nodes/*.go", "**/agent/internal/objects/*.go", "**/agent/internal/others/*.go", "**/agent/internal/overwritten/*.go", "**/agent/internal/pods/*.go", "**/agent/internal/state/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/agent/
            - github.com/picketd/picket/cluster$
            - github.com/picketd/picket/cluster/pki$
            - github.com/picketd/picket/runtime$
            - github.com/google/uuid
            - github.com/klauspost/compress/gzip$ # of containerd's client, in the binary anyway
            - github.com/prometheus/client_golang/
            - github.com/prometheus/client_model/go$ # what a prometheus.Gatherer returns
            - github.com/prometheus/common/expfmt$
            - github.com/prometheus/common/model$
            - go.etcd.io/bbolt
            - golang.org/x/sys/
            - k8s.io/api/
            - k8s.io/apimachinery/
            - k8s.io/kubectl/pkg/util/qos$
        agent:
          list-mode: lax
          files: ["**/agent/*.go", "!$test"]
          deny:
            - {pkg: github.com/picketd/picket/cmd/, desc: commands use the agent}
            - {pkg: github.com/picketd/picket/internal/report$, desc: the report is assembled by clients of the API}
            - {pkg: github.com/picketd/picket/scripts/, desc: only for tests}
        managers: # the compiler keeps their order (agent/doc.go), because imports have no cycles
          list-mode: lax
          files: ["**/agent/internal/audit/*.go", "**/agent/internal/fleet/*.go", "**/agent/internal/core/*.go", "**/agent/internal/usage/*.go", "**/agent/internal/specs/*.go", "**/agent/internal/hosts/*.go", "**/agent/internal/localpods/*.go", "**/agent/internal/progress/*.go", "**/agent/internal/secrets/*.go", "**/agent/internal/registry/*.go", "**/agent/internal/conflicts/*.go", "**/agent/internal/tags/*.go", "**/agent/internal/signer/*.go", "**/agent/internal/levels/*.go", "**/agent/internal/rollout/*.go", "**/agent/internal/leases/*.go", "**/agent/internal/archive/*.go", "**/agent/internal/filesync/*.go", "**/agent/internal/revocations/*.go", "!$test"]
          deny:
            - {pkg: github.com/picketd/picket/, desc: they need no other part of picket}
          allow:
            - github.com/picketd/picket/agent/
            - github.com/picketd/picket/cluster$
            - github.com/picketd/picket/cluster/pki$
            - github.com/picketd/picket/runtime$
        imageshare:
          list-mode: strict
          files: ["**/agent/internal/imageshare/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/cluster$
            - github.com/picketd/picket/runtime$
            - golang.org/x/time/rate$
        api:
          list-mode: strict
          files: ["**/agent/api/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/agent/api/internal/
            - github.com/picketd/picket/agent/backup$
            - github.com/picketd/picket/agent/daemonset$
            - github.com/picketd/picket/agent/fleetlevel$
            - github.com/picketd/picket/agent/internal/decodelimit$
            - github.com/picketd/picket/agent/manifest$
            - github.com/picketd/picket/internal/release$
            - github.com/google/btree$
            - github.com/google/uuid
            - golang.org/x/net/websocket$
            - golang.org/x/sync/
            - golang.org/x/sys/
            - gopkg.in/evanphx/json-patch.v4
            - k8s.io/api/
            - k8s.io/apimachinery/
            - k8s.io/cri-streaming/
            - k8s.io/klog/v2
            - k8s.io/kube-openapi/
            - k8s.io/metrics/pkg/apis/metrics/v1beta1$
            - k8s.io/streaming/
            - k8s.io/utils/
            - sigs.k8s.io/
        api-internal:
          list-mode: strict
          files: ["**/agent/api/internal/**/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/agent/api/internal/response$
            - github.com/picketd/picket/agent/internal/decodelimit$
            - github.com/picketd/picket/agent/manifest$
            - golang.org/x/net/websocket$
            - golang.org/x/sync/
            - golang.org/x/sys/
            - k8s.io/api/
            - k8s.io/apimachinery/
            - k8s.io/cri-streaming/
            - k8s.io/metrics/pkg/apis/metrics/v1beta1$
            - k8s.io/streaming/
            - k8s.io/utils/
            - sigs.k8s.io/structured-merge-diff/
        cluster:
          list-mode: strict
          files: ["**/cluster/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/cluster/internal/
            - github.com/picketd/picket/cluster/pki$
            - github.com/hashicorp/go-metrics$
            - github.com/hashicorp/memberlist
            - go.etcd.io/bbolt
            - golang.org/x/crypto/
            - golang.org/x/sync/
            - golang.org/x/text/
        gossip:
          list-mode: strict
          files: ["**/cluster/internal/gossip/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/cluster/pki$
            - github.com/picketd/picket/internal/freebind$
            - github.com/hashicorp/memberlist
            - golang.org/x/crypto/
        cluster-internal: # they know nothing of hosts, objects or memberlist
          list-mode: strict
          files: ["**/cluster/internal/boltfile/*.go", "**/cluster/internal/merkle/*.go", "**/cluster/internal/overlay/*.go", "**/cluster/internal/seeds/*.go", "**/cluster/internal/wire/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/cluster/internal/wire$
            - go.etcd.io/bbolt
            - golang.org/x/text/
        pki:
          list-mode: strict
          files: ["**/cluster/pki/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/internal/file$
            - golang.org/x/crypto/
            - golang.org/x/text/
            - software.sslmate.com/src/go-pkcs12$
        runtime:
          list-mode: strict
          files: ["**/runtime/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/runtime/internal/
            - github.com/containerd/
            - github.com/moby/sys/
            - github.com/opencontainers/
            - golang.org/x/sync/errgroup$
            - golang.org/x/sys/
        cgroup:
          list-mode: strict
          files: ["**/runtime/internal/cgroup/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/containerd/cgroups/v3$
            - github.com/containerd/containerd/v2/pkg/cap$
            - github.com/opencontainers/runtime-spec/
            - golang.org/x/sys/
        containerd:
          list-mode: strict
          files: ["**/runtime/internal/containerd/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/containerd/
            - github.com/opencontainers/image-spec/
            - github.com/sirupsen/logrus$
            - google.golang.org/
        image:
          list-mode: strict
          files: ["**/runtime/internal/image/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/runtime/internal/containerd$
            - github.com/picketd/picket/runtime/internal/textfile$
            - github.com/containerd/
            - github.com/distribution/reference
            - github.com/docker/cli/cli/config/configfile$
            - github.com/docker/docker-credential-helpers/
            - github.com/opencontainers/
            - github.com/pelletier/go-toml/v2$ # containerd's configuration
            - github.com/sirupsen/logrus$
            - golang.org/x/net/http/httpproxy$
            - golang.org/x/sync/
            - golang.org/x/sys/
            - k8s.io/apimachinery/pkg/apis/meta/v1$
            - k8s.io/kubelet/ # the types of credential providers
            - sigs.k8s.io/yaml$
        namespace:
          list-mode: strict
          files: ["**/runtime/internal/namespace/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/moby/sys/mountinfo$
            - github.com/vishvananda/netlink$
            - golang.org/x/sys/
        network:
          list-mode: strict
          files: ["**/runtime/internal/network/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/runtime/internal/namespace$
            - github.com/picketd/picket/runtime/internal/textfile$
            - github.com/containernetworking/
            - github.com/godbus/dbus/ # firewalld
            - github.com/moby/locker$
            - github.com/prometheus/procfs$
            - github.com/vishvananda/netlink # what the kernel knows of connections and rules
            - golang.org/x/sys/
        shim:
          list-mode: strict
          files: ["**/runtime/internal/shim/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/picketd/picket/runtime/internal/containerd$
            - github.com/containerd/
            - github.com/moby/locker$
            - github.com/prometheus/procfs$ # of client_golang, in the binary anyway
            - golang.org/x/sys/
            - google.golang.org/protobuf/
        runtime-files: # packages that only read files
          list-mode: strict
          files: ["**/runtime/internal/podlog/*.go", "**/runtime/internal/textfile/*.go", "!$test"]
          allow: [$gostd]
        everywhere:
          list-mode: lax
          deny:
            - {pkg: k8s.io/apiserver, desc: it doubles binary and memory; agent/api serves by hand}
            - {pkg: k8s.io/kubernetes, desc: not a library}
            - {pkg: github.com/stretchr/testify, desc: tests use the standard library}
            - {pkg: math/rand$, desc: use math/rand/v2}
    errcheck:
      exclude-functions: # writing to a person's terminal, closing what was only read
        - fmt.Fprint(io.Writer)
        - fmt.Fprintf(io.Writer)
        - fmt.Fprintln(io.Writer)
        - (*os.File).Close
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
    forbidigo:
      analyze-types: true
      forbid:
        - {pattern: ^time\.(Now|Since|Until|After|AfterFunc|NewTimer|NewTicker|Tick|Sleep)$, msg: the core gets the time as an argument}
        - {pattern: ^(uuid\.New|uuid\.NewRandom|uuid\.NewString|rand\.(String|Int.*|Perm))$, msg: the core is deterministic}
    importas:
      no-unaliased: true
      alias:
        - {pkg: ^runtime$, alias: goruntime}
    revive:
      rules:
        - {name: exported}
        - {name: package-comments}
        - {name: receiver-naming}
    staticcheck:
      checks: [all, "-QF*", "-ST1000", "-ST1003", "-ST1005", "-ST1016", "-ST1020", "-ST1021", "-ST1022"]
  exclusions:
    generated: strict
    rules:
      - {path-except: agent/daemonset/, linters: [forbidigo]}
      - {path: _test\.go, linters: [forbidigo, errcheck]}
      # Fields of the Kubernetes API that are deprecated are still sent and read.
      - {linters: [staticcheck], text: 'SA1019: \(k8s\.io/(api|apimachinery)/'}
      # The agent's Pod, the client's Result: such names are documented by what implements them.
      - {linters: [revive], text: "exported method .* should have comment"}
      # Constants are told in a sentence about what they stand for.
      - {linters: [revive], text: "exported: (comment on )?exported const"}

formatters:
  enable:
    - gofumpt
  settings:
    gofumpt:
      module-path: github.com/picketd/picket
  exclusions:
    generated: strict
