# `make help` lists the targets. It prints the comments that begin with ##.
.DEFAULT_GOAL := build
SHELL := /bin/bash

# A Go older than 1.21, such as Debian 12's, cannot even read go.mod. sudo resets PATH, so go.dev's directory is the second choice.
GO := go
ifeq ($(shell go list -m 2>/dev/null),)
export PATH := /usr/local/go/bin:$(PATH)
GO := PATH='$(PATH)' go
endif
ifeq ($(shell $(GO) list -m),)
$(error picket needs Go $(shell sed -n 's/^go //p' go.mod) or later, first in PATH. Install it as https://go.dev/doc/install describes$(if $(SUDO_USER),. If you have it elsewhere: sudo env "PATH=$$PATH" make $(MAKECMDGOALS)))
endif

VERSION ?= $(shell scripts/version 2>/dev/null || echo dev)
COMMIT ?= $(shell git rev-parse HEAD 2>/dev/null)
# BUILD, the time of the commit, orders the packages of one version.
BUILD ?= $(or $(shell TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=%cd 2>/dev/null),1)
LDFLAGS = -s -w -X main.version=$(VERSION) -X k8s.io/component-base/version.gitCommit=$(COMMIT)

export CGO_ENABLED = 0
# With the same flags everywhere, builds and tests share Go's cache. The version is in LDFLAGS, so Go need not ask git, which refuses the
# checkout of another user.
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -buildvcs=false

# make lint includes vet. TIMINGS names a directory for the events of go test, which have the duration of each test.
GOTESTSUM = scripts/tool gotestsum --format standard-quiet --hide-summary skipped --jsonfile '$(TIMINGS)'/$@-$$$$.json --
GOTEST = $(if $(TIMINGS),$(GOTESTSUM),go test) -vet=off
SIMULATIONS := $(shell scripts/simulations)
# go test starts packages in this order. The slowest come first, so that none of them runs alone at the end.
PACKAGES = $(SIMULATIONS) ./runtime ./cluster ./internal/dashboard ./...
# selected is go test's arguments for a set of tests.
selected = $(foreach argument,$(or $(shell scripts/select-tests $(1)),$(error cannot select the tests of $(1))),'$(argument)')
# PICKET_GATE=1 limits a stage to its part in the gate, .ci/run. gate_or is then the stage's tests in .ci/gate.txt, and else its argument.
gate_or = $(if $(PICKET_GATE),$(call selected,$@),$(1))
# Tests on real hosts often wait, so one more of them than there are processors runs at a time.
AT_ONCE ?= $(shell echo $$(($$(nproc) + 1)))
# A suite's timeout includes its waits for the fleets of other suites (package fleetlimit), and the full run has hours of them.
FLEET_TIMEOUT = $(if $(PICKET_GATE),40m,3h)

## Build and try:
##   build                bin/picketd, bin/picket and bin/picket-logger
##   run                  a fleet of three hosts on this machine, in which a bad change stops at the canary
##   fleet                an empty fleet of N hosts (default 3)
##   fleet-down           remove that fleet
##   package              the package for this machine and the Ansible collection, in dist
##   packages             the release for all platforms, in dist
##   clean                remove what these targets have made
##
## Before a commit:
##   quick                lint and test only the changed packages; BASE=COMMIT compares with that commit
##   test                 the quick tests, which need only Go
##   check                lint and test
##   host-test            also larger samples, and the tests that need root, containerd or a browser
##   test-deps            install what single tests with the tag realhost need
##   fmt                  format the Go code
##   generate             regenerate code and reference pages
##   reference            regenerate only the reference pages
##
## The other stages of .ci/run --full; with PICKET_GATE=1, their part in .ci/run:
##   lint                 Go, imports between packages, compatibility, scripts, workflows, JavaScript and Python
##   race                 the quick tests with the race detector; RACEFLAGS='-run NAME' selects a test
##   cross                compile picket for macOS and Windows
##   fleet-test           the large simulations, and the tests named TestReal...
##   conformance-sample   some of Kubernetes' end-to-end specs
##   package-test         the packages and the tutorials, on hosts with systemd
##   ansible-test         the playbooks and the log shippers, on three machines with systemd
##   upgrade-test         the data of every release, and mixed fleets with the oldest and the newest
##
## On request:
##   soak                 all tests and the long campaigns (hours)
##   conformance          Kubernetes' end-to-end specs; CONFORMANCEFLAGS='-focus REGEXP' selects some
##   prometheus-test      node-exporter and Prometheus against the API for pods (needs micromamba)
##   wavecheck-test       wave checks with Prometheus 3 and a recent VictoriaMetrics
##   cosign-test          signed and unsigned images, with cosign as the verifier (needs micromamba)
##   compose-test         generated projects against docker compose config (needs micromamba)
##   runc-test            the flags of mounts with a recent runc (needs micromamba)
##   kubelogin-test       a slow and a denied login with the real kubelogin
##   daemons-test         also kube-proxy, CoreDNS and other real daemons (needs micromamba)
##   vm-test              the package in a virtual machine with cgroup v2, power cuts and SELinux
##   package-lint         lintian and rpmlint, on the packages in dist
##
## Measure:
##   bench                the benchmarks that BENCH matches; RELEASE=COMMIT compares with that release
##   scale                100 real hosts, and real hosts among 5,000 light peers (half an hour)
##   compare              picket against Swarm, Nomad and Kubernetes (needs micromamba and cgroup v1)
##   compare-pods         what containers get from picket and from a kubelet (needs the same)
##   compare-docker       what containers get from picket create daemonset and from Docker (needs the same)
help:
	@sed -n 's/^## \?//p' Makefile

.PHONY: help host-test check ci-deps test-deps build run fleet fleet-down stop test fleet-test prometheus-test daemons-test upgrade-test ansible-test ansible-newest-test lint fmt generate reference bench scale compare soak race clean deps packages package-test package-lint cross

build:
	@set -o pipefail; GOGC=400 go build -v -ldflags '$(LDFLAGS)' -o bin/ ./cmd/... 2>&1 | scripts/progress

# Each target that starts containers begins with deps or lab-deps, so that it fails before it installs or compiles anything.
deps:
	@scripts/check-machine "$${TMPDIR:-/tmp}"
	@scripts/install-deps.sh

test-deps: deps
	@scripts/install-deps.sh chromium=chromium certutil=libnss3-tools age=age jq=jq tmux=tmux
	@scripts/test-packages.sh
	@scripts/axe

# The further programs that single targets need, with their Debian packages. ci-deps installs all of them.
RACE_DEPS = gcc=build-essential
CONFORMANCE_DEPS = bash-static=bash-static
PACKAGE_DEPS = systemd-nspawn=systemd-container gpg=gpg gpg-agent=gpg-agent createrepo_c=createrepo-c dnf=dnf sudo=sudo
ANSIBLE_DEPS = systemd-nspawn=systemd-container ansible-playbook=ansible-core ansible-lint=ansible-lint
ci-deps: deps
	@scripts/install-deps.sh mypy=mypy $(RACE_DEPS) $(CONFORMANCE_DEPS) $(PACKAGE_DEPS) $(ANSIBLE_DEPS)
	@$(MAKE) --no-print-directory test-deps

# These targets need root, but compile as the owner of the checkout.
MAKE_AS_OWNER = scripts/as-owner $(MAKE) --no-print-directory
.PHONY: lab lab-deps
lab-deps:
	@scripts/check-machine
	@scripts/install-deps.sh

lab:
	@mkdir -p .scratch
	@set -o pipefail; GOGC=400 go build -v -ldflags '-s -w' -o bin/lab ./scripts/run 2>&1 | scripts/progress

run: lab-deps
	+@$(MAKE_AS_OWNER) build lab
	@bin/lab

N ?= 3
fleet: lab-deps
	+@$(MAKE_AS_OWNER) build lab
	@bin/lab fleet $(N)

fleet-down stop:
	+@$(MAKE_AS_OWNER) lab
	@bin/lab fleet-down

# To cache a result, go test would examine every file that a simulation has opened, which takes a minute.
# GOGC speeds up the linker; the tests keep the default.
UNCACHED = GOGC=400 $(GOTEST) -exec 'env -u GOGC' -count 1

.PHONY: quick
quick:
	@scripts/quick $(BASE)

check: lint test

# test installs nothing, and needs no privileges. It compiles only the packages that have quick tests; lint compiles the others.
test: PACKAGES := $(subst ./...,$$(go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...),$(PACKAGES))
test:
	@[ "$$(go env GOOS)" = linux ] || { echo "The tests need Linux. Run them in a virtual machine or a container." >&2; exit 1; }
	$(UNCACHED) -timeout 25m $(PACKAGES)
	@echo "The quick tests have passed. As root, make host-test adds those with containerd and a browser, and .ci/run those with real fleets."

# host-test adds to the quick tests those that need root, containerd or a browser, and larger samples of the campaigns (package longtest).
# The gate has run make test, so it runs only the tests with the build tag.
ALL_BUT_FLEETS = -skip $(word 2,$(call selected,fleets)) $(PACKAGES)
host-test: test-deps
	@PICKET_LONG=1 $(UNCACHED) -tags realhost -p $(AT_ONCE) -timeout $(FLEET_TIMEOUT) $(if $(PICKET_GATE),$(call selected,realhost),$(ALL_BUT_FLEETS))

# fleet-test runs what host-test leaves out because it takes minutes: the large simulations, and fleets of real hosts that crash, are
# partitioned and get bad updates. Then it tries containerd 2: a host that gets it, and where its errors and files differ from Debian's.
fleet-test: test-deps
	scripts/tool helm3 version && scripts/tool helm4 version # installed here, where no test waits for it
	@PICKET_LONG=1 $(UNCACHED) -tags realhost -parallel $(AT_ONCE) -timeout $(FLEET_TIMEOUT) $(call gate_or,$(call selected,fleets))
ifndef PICKET_GATE
	containerd=$$(scripts/containerd) && \
		PICKET_CONTAINERD=$$containerd $(GOTEST) -tags realhost -timeout $(FLEET_TIMEOUT) -run '^(TestRealOrdinaryPod|TestContainerdUpgrade|TestSilentShim|TestHalfMadeTask)$$' ./runtime ./test/host
	@if command -v micromamba >/dev/null; then $(MAKE) prometheus-test cosign-test compose-test runc-test; else echo "Without micromamba, Prometheus' discovery of pods, cosign, Docker Compose and a recent runc are not tested."; fi
endif

# runc-test repeats the tests of mounts with containerd 2 and a recent runc. It needs micromamba.
.PHONY: runc-test
runc-test: test-deps
	containerd=$$(scripts/containerd) && runc=$$(scripts/conda runc) && PATH=$${runc%/*}:$$PATH PICKET_CONTAINERD=$$containerd \
		$(GOTEST) -tags realhost -count 1 -run '^TestMounts' ./runtime

# node-exporter needs a root file system that propagates mounts. systemd makes it so, but a container may not.
SHARED_ROOT = -exec 'unshare --mount --propagation shared'

# prometheus-test runs node-exporter and Prometheus against the API for pods, on a door and a plain host. It needs micromamba.
prometheus-test: test-deps
	prometheus=$$(scripts/conda prometheus) && PICKET_PROMETHEUS=$$prometheus \
		$(GOTEST) -tags realhost -count 1 -timeout $(FLEET_TIMEOUT) -v $(SHARED_ROOT) -run '^TestRealDaemonsPrometheus' ./test/e2e

# wavecheck-test runs the tests of wave checks with recent servers, whose first build takes minutes.
.PHONY: wavecheck-test
wavecheck-test: test-deps
	servers=$$(scripts/query-server prometheus && scripts/query-server victoria-metrics) && \
		PICKET_QUERY_SERVERS=$$servers $(GOTEST) -tags realhost -count 1 -run '^TestRealServers' ./agent/internal/workload/promql && \
		for server in $$servers; do \
			PICKET_PROMETHEUS=$$server $(GOTEST) -tags realhost -count 1 -run '^TestReal(WaveCheck|CheckNeedsEvidence)$$' ./test/e2e || exit; \
		done

# cosign-test runs the manual's image verifier, in a fleet and under systemd with a private registry. It needs micromamba.
.PHONY: cosign-test
cosign-test: deps
	@scripts/install-deps.sh systemd-nspawn=systemd-container openssl=openssl
	cosign=$$(scripts/conda cosign) && registry=$$(scripts/registry) && PICKET_COSIGN=$$cosign PICKET_REGISTRY=$$registry \
		$(GOTEST) -tags realhost -count 1 -timeout $(FLEET_TIMEOUT) -run '^TestRealCosign' ./test/e2e

# compose-test compares the conversion of generated projects with docker compose config. It needs micromamba, but no dockerd.
.PHONY: compose-test
compose-test: deps
	dir=$$(scripts/compare/compose) && PICKET_DOCKER_COMPOSE=$$dir/docker-compose \
		$(GOTEST) -tags realhost -count 1 -run '^TestRealDockerComposeConfig$$' ./cmd/picket/internal/createcmd

# kubelogin-test logs in with the real kubelogin, whose first build takes a minute.
.PHONY: kubelogin-test
kubelogin-test: deps
	scripts/tool kubelogin --version
	PICKET_KUBELOGIN=1 $(GOTEST) -tags realhost -count 1 -timeout 10m -v -run '^TestRealKubelogin$$' ./test/e2e

# daemons-test also runs kube-proxy, CoreDNS, stern and the OpenTelemetry collector, whose first build takes minutes. Further tests need charts
# and programs that you provide (docs/design/testing.md).
daemons-test: test-deps
	prometheus=$$(scripts/conda prometheus) && collector=$$(scripts/collector/build kubernetes) && proxy=$$(scripts/conda kube-proxy) && \
		coredns=$$(scripts/conda coredns) && netdata=$$(scripts/netdata) && stern=$$(scripts/stern) && \
		small=$$(scripts/small-daemons) && PICKET_SMALL_DAEMONS=$$small \
		PICKET_COREDNS=$$coredns PICKET_NETDATA=$$netdata PICKET_STERN=$$stern \
		PICKET_PROMETHEUS=$$prometheus PICKET_COLLECTOR=$$collector PICKET_KUBE_PROXY=$$proxy \
		$(GOTEST) -tags realhost -count 1 -timeout 50m -v $(SHARED_ROOT) -run '^TestRealDaemons' ./test/e2e

# candidate is the pod of daemons-test that elects a leader with client-go.
.PHONY: candidate
daemons-test: candidate
daemons-test: export PICKET_CANDIDATE = $(CURDIR)/.scratch/candidate
candidate:
	CGO_ENABLED=0 go build -o .scratch/candidate ./test/e2e/candidate

# conformance runs Kubernetes' own end-to-end specs against real hosts (docs/design/testing.md). The first build of the specs takes minutes.
# CONFORMANCEFLAGS='-focus REGEXP' selects specs. conformance-sample runs those of .ci/run --full.
.PHONY: conformance conformance-sample
conformance-sample: CONFORMANCEFLAGS += -sample
conformance conformance-sample: deps build
	@scripts/install-deps.sh $(CONFORMANCE_DEPS)
	@go build -ldflags '-s -w' -o .scratch/bin/ ./scripts/conformance ./scripts/kubectl
	suite=$$(scripts/conformance/suite/build) && .scratch/bin/conformance -suite "$$suite" -kubectl .scratch/bin/kubectl $(CONFORMANCEFLAGS)

# upgrade-test upgrades a fleet of every release (docs/upgrades.md). The oldest and the newest release also work beside this source; with
# PICKET_SOAK=1 all do. It needs the repository's whole history. No test measures memory, so all programs collect garbage less often.
upgrade-test: deps
	GOGC=400 $(GOTEST) -tags upgrade -count 1 -parallel $(AT_ONCE) -timeout $(FLEET_TIMEOUT) -v $(call gate_or,./test/upgrade)

# ansible-test checks deploy/ansible, and runs its playbooks on three machines with systemd; with PICKET_SOAK=1 also those that rotate keys,
# and firewalls and tokens. It also runs the log shippers of docs/host-logs.md. It installs the package in dist, which it builds unless it is of this commit.
ansible-test: test-deps build
	@scripts/install-deps.sh $(ANSIBLE_DEPS)
	@[[ $(VERSION) != *dirty && -e dist/SHA256SUMS ]] && compgen -G "dist/picket_*-$(BUILD)_$$(go env GOARCH).deb" >/dev/null || $(MAKE) packages ARCHS=$$(go env GOARCH) LAPTOPS=
ifdef PICKET_GATE
	$(GOTEST) -tags ansible -count 1 -timeout $(FLEET_TIMEOUT) -v $(call selected,$@)
else
	@command -v micromamba >/dev/null || echo "Without micromamba, the newest ansible-core is not tested."
	$(MAKE) --keep-going --jobs --output-sync playbook-test shipper-test $(if $(shell command -v micromamba),ansible-newest-test)
endif

# These are parts of ansible-test. They run side by side, because each of them often waits.
.PHONY: playbook-test shipper-test
# The lock keeps two parts from installing sops at the same time.
PLAYBOOK_TEST = sops=$$(! command -v micromamba >/dev/null || flock scripts/conda scripts/conda sops) && PICKET_SOPS=$$sops \
	$(GOTEST) -tags ansible -count 1 -timeout $(FLEET_TIMEOUT) -v ./test/ansible
playbook-test:
	$(PLAYBOOK_TEST)
shipper-test:
	collector=$$(scripts/collector/build) && syslog=$$(scripts/syslog-ng-image) && PICKET_COLLECTOR=$$collector PICKET_SYSLOG_NG=$$syslog \
		$(GOTEST) -tags ansible -count 1 -timeout $(FLEET_TIMEOUT) -parallel 2 -v ./test/shippers

# ansible-newest-test is playbook-test with the newest ansible-core.
ansible-newest-test:
	playbook=$$(scripts/ansible-newest) && export PICKET_ANSIBLE=$$playbook && $(PLAYBOOK_TEST)

# race runs the tests of `go test ./...` with the race detector, which needs a C compiler. Random campaigns get fewer seeds, and Go's
# cryptographic primitives are not instrumented: they would be four times slower. RACEFLAGS are further flags; with -run, they
# can also select a large simulation. -linkmode=internal saves the run of the C linker.
# -cpu 1 avoids a crash of the detector: in Go 1.26 the timers of a synctest bubble share one race context, which two threads corrupt
# when they fire timers at once. The detector compares the order of accesses, so it also finds races on one processor.
# Only whole agents and the packages that start goroutines or take locks are tested, and not their slowest tests, except with -run and in
# make soak.
# The gate has the package cluster, and a sample of whole agents. The tag fullrace adds the simulations that make test leaves out.
CONCURRENT = $(SIMULATIONS) $(sort $(dir $(shell grep -rlE --include='*.go' --exclude='*_test.go' '^\s+go [a-z]|\.Go\b|sync\.(RW)?Mutex' ./agent ./cluster ./cmd ./internal ./runtime)))
RACE_BUILD = -race $(if $(PICKET_GATE),,-tags fullrace) -gcflags='crypto/internal/fips140/...=-race=false'
# A package that is not instrumented would allocate with functions that bypass the detector, which then reports races on reused memory.
RACE_ENV = CGO_ENABLED=1 GOEXPERIMENT=nosizespecializedmalloc
RACE_TEST = $(RACE_ENV) GORACE=atexit_sleep_ms=0 $(UNCACHED) $(RACE_BUILD) -ldflags=-linkmode=internal -short -cpu 1 -timeout 70m
race: PACKAGES := $(if $(findstring -run,$(RACEFLAGS)),$(PACKAGES),$(CONCURRENT))
race:
	@scripts/install-deps.sh $(RACE_DEPS)
ifdef PICKET_GATE
	$(RACE_TEST) ./cluster
	$(RACE_TEST) $(call selected,$@)
else
	$(if $(findstring -run,$(RACEFLAGS)),PICKET_LONG=1) $(RACE_TEST) $(RACEFLAGS) $(PACKAGES)
endif

# race-build only compiles what race needs.
.PHONY: race-build
race-build:
	$(RACE_ENV) GOGC=400 go list -export -test $(RACE_BUILD) $(if $(PICKET_GATE),./cluster $(SIMULATIONS),$(CONCURRENT)) >/dev/null

# packages makes the release in dist: deb, rpm and tar.gz for each of ARCHS, an archive of picket for each of LAPTOPS, the Ansible
# collection, SBOMs and SHA256SUMS.
ARCHS ?= amd64 arm64
LAPTOPS ?= darwin/amd64 darwin/arm64 windows/amd64
packages:
	@VERSION='$(VERSION)' BUILD='$(BUILD)' LDFLAGS='$(LDFLAGS)' LAPTOPS='$(LAPTOPS)' packaging/build $(ARCHS)

# package makes only the deb or rpm for this machine, and the Ansible collection. It reuses the programs of make build.
.PHONY: package native-package
package:
	+@$(MAKE_AS_OWNER) native-package

native-package: build
	@VERSION='$(VERSION)' BUILD='$(BUILD)' packaging/build --native

# package-test installs, upgrades, removes and purges the package of this machine's architecture, in a container with systemd. It also
# runs docs/tutorials; PACKAGEFLAGS=-update writes the actual output into these pages.
package-test: ARCHS = $(shell $(GO) env GOARCH)
package-test: LAPTOPS =
package-test: deps packages
	@scripts/install-deps.sh $(PACKAGE_DEPS)
	@scripts/test-packages.sh
	$(GOTEST) -tags packages -count 1 -timeout $(FLEET_TIMEOUT) -v $(call gate_or,./packaging) $(PACKAGEFLAGS)

# vm-test runs the package in a virtual machine with its own kernel, systemd and cgroup v2. The processor is emulated, unless ACCEL=kvm.
# VM_ARCH=arm64 runs the first steps with that package.
.PHONY: vm-test
export VM_ARCH ?= amd64
vm-test: ARCHS = $(VM_ARCH)
vm-test: LAPTOPS =
vm-test: deps packages
	root=$$(scripts/vm-root) && PICKET_VM_ROOT=$$root $(GOTEST) -tags vm -count 1 -timeout 60m -v $(if $(filter arm64,$(VM_ARCH)),-run FirstSteps) ./test/vm

package-lint:
	@packaging/lint

# cross checks that picket compiles for macOS and Windows. It does not optimize, because the programs are thrown away. The gate only
# checks the types.
CROSSFLAGS ?= -gcflags=all='-N -l -dwarf=false'
cross:
ifdef PICKET_GATE
	GOGC=400 go run ./scripts/typecheck ./cmd/picket darwin/arm64 windows/amd64
else
	GOGC=400 GOOS=darwin GOARCH=arm64 go build $(CROSSFLAGS) -ldflags '-s -w' -o /dev/null ./cmd/picket
	GOGC=400 GOOS=windows GOARCH=amd64 go build $(CROSSFLAGS) -ldflags '-s -w' -o /dev/null ./cmd/picket
endif

# The module of the conformance suite gets only the fast linters: the others would analyze most of Kubernetes.
lint: export GOGC = 400
lint: export GOMEMLIMIT = 6GiB
lint:
	scripts/tool golangci-lint run ./...
	cd scripts/conformance/suite && ../../tool golangci-lint run --build-tags conformance --fast-only --disable depguard
	scripts/lint-deadcode
	scripts/lint-scripts
	scripts/lint-python
	scripts/tool actionlint

fmt:
	scripts/tool golangci-lint fmt ./...

generate:
	go generate ./...
	$(MAKE) reference

# reference regenerates the pages in docs/reference that come from the source. `go test ./...` fails if one of them is not current.
reference:
	PICKET_UPDATE_REFERENCE=1 go test -vet=off -count 1 -run '^TestReference' ./cmd/picket ./cmd/picket/internal/convert ./cmd/picketd \
		./agent/api ./agent/internal/metrics ./internal/manifest ./test/reference

BENCH ?= .
bench: test-deps build
ifdef RELEASE
	scripts/bench-release '$(RELEASE)' '$(BENCH)' $(ROUNDS)
else
	PICKET_LONG=1 go test -tags realhost -run '^$$' -bench '$(BENCH)' -benchtime 20x -timeout 60m ./...
endif

# scale measures a fleet of 100 real hosts, and real hosts among light peers, which takes half an hour. SCALEFLAGS=-help lists the options.
scale: deps build
	@go build -tags hollow -o bin/scale/ ./scripts/scale/...
	bin/scale/scale -binaries bin $(SCALEFLAGS)

# compare measures picket, Docker Swarm, Nomad and Kubernetes on three hosts each (docs/measurements.md). It needs micromamba and cgroup v1.
# COMPAREFLAGS='-systems picket,nomad -rows update -rounds 1' selects a part.
compare: test-deps build
	peers=$$(scripts/compare/install) && go run ./scripts/compare -peers "$$peers" $(COMPAREFLAGS)

# compare-pods compares what containers get from picket and from a kubelet (docs/design/testing.md). MANIFESTS are files with further
# DaemonSets, and PICKET_CHARTS is a directory of unpacked charts.
.PHONY: compare-pods
compare-pods: test-deps build
	peers=$$(scripts/compare/install) && helm=$$(scripts/tool helm4 env HELM_BIN) && \
		go run ./scripts/compare -pods -peers "$$peers" -helm "$$helm" -charts '$(PICKET_CHARTS)' $(MANIFESTS)

# compare-docker compares picket create daemonset with docker run and docker compose (docs/design/testing.md).
.PHONY: compare-docker
compare-docker: test-deps build
	peers=$$(scripts/compare/compose) && go run ./scripts/compare -docker -peers "$$peers" -published '$(PICKET_DOCKER_LINES)'

# soak runs the long campaigns that the other targets leave out, and all tests in an order of its own.
soak: test-deps
	PICKET_SOAK=1 PICKET_LONG=1 $(GOTEST) -tags realhost -shuffle=on -count 1 -timeout 8h ./...
	$(MAKE) race PACKAGES=./... RACEFLAGS='-short=false -timeout 2h'
	PICKET_SOAK=1 $(MAKE) upgrade-test package-test

clean:
	rm -rf bin dist .scratch
