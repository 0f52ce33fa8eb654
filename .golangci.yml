# What a machine can check of how the code should be. `make lint` runs it; `make fmt` repairs the formatting.
version: "2"

run:
  build-tags: [ansible, hollow, packages, realhost, upgrade, vm]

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
    # Which of picket's packages may import which. Go's rules for internal/ and against cycles do the rest. A final $ matches exactly.
    depguard:
      rules:
        # The layers of CONTRIBUTING.md, the lowest first. Each may import itself and those before it.
        text:
          list-mode: lax
          files: ["**/internal/text/**.go", "!$test"]
          deny: &picket [{pkg: github.com/picketd/picket/, desc: this package may import only those that its rule in .golangci.yml allows}]
        sys:
          list-mode: lax
          files: ["**/internal/{pki,sys}/**.go", "**/agent/internal/*/{audit,health,hostinfo}/*.go", "!$test"]
          deny: *picket
          allow:
            - &text github.com/picketd/picket/internal/text/
            - &sys github.com/picketd/picket/internal/sys/
            - &pki github.com/picketd/picket/internal/pki$
            # These three packages of protocol import nothing.
            - &reasons github.com/picketd/picket/internal/protocol/reasons$
            - github.com/picketd/picket/internal/protocol/instant$
            - github.com/picketd/picket/internal/protocol/wellknown$
        spec:
          list-mode: lax
          files: ["**/internal/spec/**.go", "**/internal/{fleetinfo,prune}/*.go", "!$test"]
          deny: *picket
          allow: [*text, &spec github.com/picketd/picket/internal/spec/, *reasons]
        protocol:
          list-mode: lax
          files: ["**/internal/protocol/**.go", "!$test"]
          deny: *picket
          allow: [*text, *spec, &protocol github.com/picketd/picket/internal/protocol/]
        planners:
          list-mode: lax
          files: ["**/internal/plan/**.go", "!$test"]
          deny: *picket
          allow: [*text, *spec, *protocol, &plan github.com/picketd/picket/internal/plan/, github.com/picketd/picket/internal/fleetinfo$]
        manifest: # it decodes and validates, and needs no running agent
          list-mode: lax
          files: ["**/internal/manifest/**.go", "!$test"]
          deny: *picket
          allow: [*text, *spec, *protocol, *plan, &manifest github.com/picketd/picket/internal/manifest]
        revision:
          list-mode: lax
          files: ["**/internal/revision/*.go", "!$test"]
          deny: *picket
          allow: [*text, *spec, *protocol, *plan, *manifest]
        internal: # it knows no program
          list-mode: lax
          files: ["**/internal/{advice,dashboard,join,testkit}/**.go", "!$test"]
          deny: *picket
          allow: [&internal github.com/picketd/picket/internal/]
        logger: # every container has one, so it stays small
          list-mode: lax
          files: ["**/cmd/picket-logger/*.go", "!$test"]
          deny: *picket
          allow: [github.com/picketd/picket/internal/protocol/prunedlog$]
        runtime: # it knows containerd, and nothing of Kubernetes objects or other hosts
          list-mode: lax
          files: ["**/runtime/**.go", "!$test"]
          deny: *picket
          allow: [*text, *sys, *protocol, github.com/picketd/picket/runtime, github.com/picketd/picket/internal/testkit/sandbox$] # for runtimetest
        cluster: # it replicates bytes, and knows nothing of Kubernetes objects or containers
          list-mode: lax
          files: ["**/cluster/**.go", "!$test"]
          deny: *picket
          allow: [*sys, *pki, *protocol, github.com/picketd/picket/cluster/]
        cluster-internal: # they know nothing of hosts, objects or certificates
          list-mode: lax
          files: ["**/cluster/internal/{boltfile,merkle,overlay,seeds,streak,wire}/*.go", "!$test"]
          deny: *picket
          allow: [github.com/picketd/picket/cluster/internal/wire$, github.com/picketd/picket/internal/sys/file$]
        pod: # it runs one pod, and knows nothing of DaemonSets or other hosts
          list-mode: lax
          files: ["**/agent/pod/*.go", "!$test"]
          deny: *picket
          allow: [*text, *sys, *spec, *protocol, *manifest, &runtime github.com/picketd/picket/runtime$]
        api: # it reaches the agent only through its Backend interface
          list-mode: lax
          files: ["**/agent/api/**.go", "!**/apitest/*.go", "!$test"]
          deny: *picket
          allow: [*internal, github.com/picketd/picket/agent/internal/cache$, github.com/picketd/picket/agent/api/internal/]
        cache:
          list-mode: lax
          files: ["**/agent/internal/cache/*.go", "!$test"]
          deny: *picket
        imageshare: # it moves blobs, and knows nothing of Kubernetes objects
          list-mode: lax
          files: ["**/agent/internal/images/imageshare/*.go", "!$test"]
          deny: *picket
          allow: [*sys, &cluster github.com/picketd/picket/cluster$, *runtime, github.com/picketd/picket/internal/protocol/instant$]
        agent: # with its managers
          list-mode: lax
          files: ["**/agent/*.go", "**/agent/internal/**.go", "!**/agenttest/*.go", "!$test"]
          deny: *picket
          allow: [*internal, *cluster, *runtime, github.com/picketd/picket/agent/]
        below-the-api:
          files: ["**/agent/internal/{model,level12,configs,core}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/api, desc: use package cache}]
        # A folder of agent/internal imports only the folders before it (agent/doc.go).
        before-configs:
          files: ["**/agent/internal/model/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/configs, desc: &order it comes later in the order of agent/doc.go}]
        before-metrics:
          files: ["**/agent/internal/{model,level12,configs}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/metrics, desc: *order }]
        before-podapi:
          files: ["**/agent/internal/{model,level12,configs,metrics}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/podapi, desc: *order }]
        before-fleet:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/fleet, desc: *order }]
        before-core:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/core, desc: *order }]
        before-host:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/host, desc: *order }]
        before-progress:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core,host}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/progress, desc: *order }]
        before-network:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core,host,progress}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/network, desc: *order }]
        before-store:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core,host,progress,network}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/store, desc: *order }]
        before-images:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core,host,progress,network,store}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/images, desc: *order }]
        before-trust:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core,host,progress,network,store,images}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/trust, desc: *order }]
        before-workload:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core,host,progress,network,store,images,trust}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/workload, desc: *order }]
        before-filesync:
          files: ["**/agent/internal/{model,level12,configs,metrics,podapi,fleet,core,host,progress,network,store,images,trust,workload}/**.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/filesync, desc: *order }]
        harness: # only tests run simulations
          files: ["!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/agenttest, desc: it is the harness of tests}]
        below-the-loop: # they may be used from any goroutine, or by any manager
          list-mode: lax
          files: ["**/agent/internal/*/{endpoints,overwritten,quota}/*.go", "!$test"]
          deny: [{pkg: github.com/picketd/picket/agent/internal/core$, desc: only the loop and its managers use core.Env}]
        client: # it uses the API, not the agent
          list-mode: lax
          files: ["**/cmd/picket/**.go", "!$test"]
          deny: *picket
          allow: [*internal, github.com/picketd/picket/cmd/picket/internal/, github.com/picketd/picket/configs/charts$]
        cli: # it knows no command package
          list-mode: lax
          files: ["**/cmd/picket/internal/{cli,clitest,convert,credentials,deploy,failover,redact,start}/*.go", "!$test"]
          deny: &commands [{pkg: github.com/picketd/picket/cmd/picket/internal/, desc: move what commands share to package cli}]
          allow:
            - github.com/picketd/picket/cmd/picket/internal/credentials$
            - github.com/picketd/picket/cmd/picket/internal/failover$
        commands: # they share code through cli
          list-mode: lax
          files: ["**/cmd/picket/internal/{checkcmd,createcmd,datacmd,jobcmd,pkicmd,plancmd,rolloutview}/*.go", "!$test"]
          deny: *commands
          allow:
            - github.com/picketd/picket/cmd/picket/internal/cli$
            - &convert github.com/picketd/picket/cmd/picket/internal/convert$
            - &deploy github.com/picketd/picket/cmd/picket/internal/deploy$
            - github.com/picketd/picket/cmd/picket/internal/redact$
        joincmd: # picket init issues certificates
          list-mode: lax
          files: ["**/cmd/picket/internal/joincmd/*.go", "!$test"]
          deny: *commands
          allow:
            - github.com/picketd/picket/cmd/picket/internal/cli$
            - github.com/picketd/picket/cmd/picket/internal/pkicmd$
        statuscmd: # picket status shows what picket prune would delete
          list-mode: lax
          files: ["**/cmd/picket/internal/statuscmd/*.go", "!$test"]
          deny: *commands
          allow:
            - github.com/picketd/picket/cmd/picket/internal/cli$
            - github.com/picketd/picket/cmd/picket/internal/datacmd$
            - github.com/picketd/picket/cmd/picket/internal/redact$
        kubectlcmd: # picket apply checks its manifests
          list-mode: lax
          files: ["**/cmd/picket/internal/kubectlcmd/*.go", "!$test"]
          deny: *commands
          allow:
            - github.com/picketd/picket/cmd/picket/internal/checkcmd$
            - github.com/picketd/picket/cmd/picket/internal/rolloutview$
            - *convert
            - *deploy
            - github.com/picketd/picket/cmd/picket/internal/cli$
        picketd: # it configures and supervises the agent
          list-mode: lax
          files: ["**/cmd/picketd/*.go", "!$test"]
          deny: *picket
          allow: [*text, *sys, *protocol, *manifest, github.com/picketd/picket/agent$]
        pure: # the planner reads no file, clock or random number; forbidigo refuses time.Now
          list-mode: lax
          files: ["**/internal/plan/**.go", "**/internal/{revision,spec/failureshare,spec/overrides,spec/podspec,spec/statusof,text/shortlist}/*.go", "!$test"]
          deny: [{pkg: os}, {pkg: net$}, {pkg: net/http}, {pkg: sync}, {pkg: context}, {pkg: math/rand}, {pkg: crypto/rand}, {pkg: k8s.io/client-go}]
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
      - {path-except: internal/(plan|revision)/, linters: [forbidigo]}
      - {path: _test\.go, linters: [forbidigo, errcheck]}
      # Fields of the Kubernetes API that are deprecated are still sent and read.
      - {linters: [staticcheck], text: 'SA1019: \S+\.(OrphanDependents|DeprecatedServiceAccount|PodUnknown) '}
      - {linters: [staticcheck], text: 'SA1019: \S+\.(DeprecatedAppArmorBeta|Seccomp)\w*AnnotationKey\w* '}
      # Prometheus and older proxies still read Endpoints.
      - {linters: [staticcheck], text: 'SA1019: corev1\.Endpoint(s|Subset) '}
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
