# Run `make` to list the targets.
comma   := ,
GO      ?= go
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
LDFLAGS  = -s -w -X main.version=$(VERSION)
# grpcnotrace drops gRPC's dependency on golang.org/x/net/trace. Its templates look up methods by name, which disables
# dead method elimination and adds 7 MB to the binary.
TAGS     = grpcnotrace
IMAGE   ?= fingerpost:$(VERSION)
PROGRAM ?= bin/fingerpost
MAIN     = ./cmd/fingerpost
# The architectures of make image, separated by commas. host is this machine's.
ARCHS   ?= $(if $(GOARCH),$(GOARCH),amd64$(comma)arm64)
CHART   ?= daemonset/chart
ENVOY_IMAGE ?= envoy:local
# Tools must run on this machine, even if GOOS or GOARCH is set.
HOSTENV  = GOOS= GOARCH=
BRING    = $(HOSTENV) CGO_ENABLED=0 $(GO) run -trimpath ./tools/bring
RUNTESTS = $(GOENV) $(GO) run ./test/runtests $(if $(RACE),-race) $(if $(RACE_AGENTS),-race-agents) $(if $(SEED),-seed $(SEED))
RELEASE  = $(HOSTENV) $(GO) tool -modfile=tools/release/go.mod
GATE_TOOLS = $(shell grep -v '^[^a-z]' test/runtests/gate-tools.txt)
PKG     ?= ./...
ONLY    ?=
KEEP    ?=
NODES   ?=
KERNEL  ?=
RACE    ?=
RACE_AGENTS ?=
SEED    ?=
# Only the command line sets GROUP, because some shells export the user's group under this name.
GROUP    =
FUZZTIME ?= 1m
# $(call given,NAME) is the value of a variable, unless that is this file's default.
given    = $(if $(filter file,$(origin $1)),,$($1))

LINUX_GOALS = $(filter demo test test-% ci ci-tools fuzz verify-bpf conformance bench bench-% profile-sidecar release,$(MAKECMDGOALS))
ifneq ($(LINUX_GOALS),)
ifneq ($(shell uname -s),Linux)
$(error make $(LINUX_GOALS) needs Linux: use the development container in .devcontainer, as CONTRIBUTING.md describes)
endif
endif

# Tests, linters and tools compile with the settings of `make build`, so that they all share one build cache.
GOENV    = CGO_ENABLED=0 GOFLAGS="$$($(GO) env GOFLAGS) -trimpath -buildvcs=false -tags=$(TAGS)"

.DEFAULT_GOAL := help
.PHONY: help build demo ci ci-tools test test-gate test-all test-short fuzz verify-bpf test-kernels test-kind test-kind-smoke conformance sim sim-nodes bench bench-short bench-smoke profile-sidecar lint vulncheck bom notices generate-check chart image release publish image-example image-envoy image-docker clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build the static binary bin/fingerpost
	CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false -tags $(TAGS) -ldflags '$(LDFLAGS)' -o $(PROGRAM) $(MAIN)

demo: build ## show load balancing on loopback, without a cluster; FULL=1 runs the full tour, KEEP=1 keeps it running
	@$(BRING) envoy || echo "continuing without Envoy" >&2
	@envoy=$$($(BRING) -path envoy); if [ -x "$$envoy" ]; then export ENVOY="$$envoy"; fi; exec bin/fingerpost demo $(if $(FULL),--full) $(if $(KEEP),--keep)

test: ## run the first test tier (unit tests, and smoke tests with the agent and Envoy; no root); PKG=./xds/... selects packages, RACE=1 enables the race detector
	@$(BRING) test
	@$(RUNTESTS) $(if $(BOTH_TIERS),-all) $(PKG)

test-gate: ## run the second-tier tests that CI requires of every change (test/runtests/gate.txt); needs root and installs missing Debian packages
	@$(BRING) -apt $(GATE_TOOLS) kernel
	@$(RUNTESTS) -gate

test-all: ## run both test tiers with the race detector, and verify-bpf; needs root and installs missing Debian packages; PKG=./bpf/... selects packages, SEED=new varies generated tests, RACE_AGENTS=1 checks agents for races
	@$(BRING) -apt test test-all $(if $(filter ./...,$(PKG)),kernel qemu)
	@BOTH_TIERS=1 RACE=1 tools/scripts/steps.sh test
	@$(if $(filter ./...,$(PKG)),tools/scripts/steps.sh verify-bpf)

ci: ## run what CI requires of every change: generate-check, test, verify-bpf, test-gate and lint, and allow no skipped tests; needs root
	@.ci/run

ci-tools: ## install what the tests of .ci/run need; needs root
	@$(BRING) -apt test $(GATE_TOOLS) kernel qemu generate

test-short: ## run only in-process tests (about a minute)
	@$(GOENV) $(GO) test -short $(PKG)

fuzz: TAGS := $(TAGS),integration
fuzz: ## run each fuzz target for FUZZTIME=1m; PKG=./agent/... selects packages
	@$(GOENV) tools/scripts/fuzz.sh $(FUZZTIME) $(PKG)

verify-bpf: ## load every eBPF program on Linux 5.10, 6.1 and 6.12 in QEMU, with the agent's capabilities
	@$(BRING) qemu
	$(GOENV) $(GO) test -tags kernels,$(TAGS) -count 1 -timeout 70m -run '^TestProgramsLoad$$' ./test/kernels

test-kernels: ## run the eBPF and platform tests on Linux 6.1 and 6.12 in QEMU; select with KERNEL=6.1, PKG=./bpf/strict or ONLY=TestName
	@$(BRING) qemu guest envoy
	PKG="$(filter-out ./...,$(PKG))" ONLY="$(ONLY)" $(GO) test -tags kernels,$(TAGS) -count 1 -timeout 90m -v -run '^TestSuites$$/^$(if $(KERNEL),$(KERNEL)$$)' ./test/kernels

test-kind: ## test rollouts, drains and node failures on kind (three hours); GROUP=NAME selects a group of daemonset/e2e/groups.txt, ONLY=TestName selects tests, MODE=on-demand or lean selects an agent configuration, KIND_KUBERNETES=1.34 selects that version, KEEP=1 keeps the cluster
	@KEEP="$(KEEP)" GROUP="$(GROUP)" ONLY="$(ONLY)" MODE="$(MODE)" daemonset/e2e/run.sh

test-kind-smoke: ## test the default chart on kind, from installation to removal; KIND_KUBERNETES=1.34 selects that version, KEEP=1 keeps the cluster
	@KEEP="$(KEEP)" GROUP= daemonset/e2e/run.sh smoke

# The Gateway API project requires this file name for conformance reports.
REPORT = docs/conformance/standard-$(VERSION)-default-report.yaml

conformance: ## run the Gateway API mesh conformance suite on kind, and write the report to docs/conformance
	@mkdir -p docs/conformance
	@CONFORMANCE_REPORT="$(abspath $(REPORT))" VERSION="$(VERSION)" GROUP= ONLY=TestGatewayAPIConformance daemonset/e2e/run.sh

sim: ## simulate the peer protocol on 5,000 nodes (30 minutes, 11 GB) for docs/internals/scalability.md; NODES=1000 for a smaller run
	NODES="$(NODES)" OWNERS="$(OWNERS)" GOMEMLIMIT=10GiB $(GO) test -tags integration,sim -cpu 1 -count 1 -timeout 4h -run TestSimulation ./agent/peer -v

sim-nodes: ## simulate node failure detection with 5,000 agents for docs/internals/scalability.md; NODES=1000 for a smaller run, ONLY=PREFIX selects scenarios
	@NODES="$(NODES)" ONLY="$(ONLY)" GOGC=50 $(GO) test -tags integration,sim -count 1 -timeout 4h -run TestSimulation ./agent/internal/cluster/liveness -v

bench: ## run the benchmarks and write bench.json (about 4 hours, needs root); GROUP=NAME selects a group of test/bench/groups.go, ONLY=PREFIX,... selects benchmarks
bench-short: ## run the benchmarks with small counts (a few minutes)
bench-smoke: ## compare a sample of the benchmarks with the latest release (10 minutes, needs root); ONLY=PREFIX,... BASE=COMMIT ROUNDS=5
bench-short: BENCH_FLAGS = -short
bench-smoke: BENCH_FLAGS = -smoke -o bin/bench-smoke.json $(if $(BASE),-base "$(BASE)") $(if $(ROUNDS),-rounds $(ROUNDS))
bench bench-short bench-smoke:
	@$(BRING) envoy $(if $(filter-out balance/%,$(subst $(comma), ,$(or $(ONLY),all))),etcd kube-apiserver) $(if $(ONLY)$(filter bench-smoke,$@),,kernel grpc-java) \
		$(if $(filter balance balance/ balance/jvm%,$(subst $(comma), ,$(ONLY))),grpc-java) \
		$(if $(filter balance balance/ balance/proxyless%,$(subst $(comma), ,$(or $(ONLY),$(if $(filter bench-smoke,$@),,balance)))),grpcio grpc-js-xds grpc-java-xds)
	@mkdir -p bin
	$(GOENV) $(GO) build -o bin/bench ./test/bench
	exec env $(GOENV) bin/bench $(BENCH_FLAGS) -group "$(GROUP)" -only "$(ONLY)"

profile-sidecar: ## count the instructions per call of each sidecar feature (3 minutes, needs root and valgrind)
	@$(BRING) etcd kube-apiserver envoy
	FINGERPOST_REQUIRE_TOOLS=1 $(GO) test -tags integration -count 1 -v -run '^TestProfile$$' ./test/e2e/costs -callgrind

lint: ## lint all Go, Python, JavaScript and shell code, and the GitHub workflows
	@$(BRING) lint
	@$(GOENV) tools/scripts/lint.sh

vulncheck: ## check for known vulnerabilities in reachable code; needs https://vuln.go.dev
	$(RELEASE) govulncheck -tags $(TAGS) ./...

bom: build ## write the CycloneDX SBOM to bin/fingerpost.cdx.json
	$(RELEASE) cyclonedx-gomod bin -json -output bin/fingerpost.cdx.json -version $(VERSION) bin/fingerpost

notices: ## write the licenses of the binary's third-party code to bin/THIRD_PARTY_NOTICES
	@mkdir -p $(dir $(PROGRAM))
	@$(HOSTENV) CGO_ENABLED=0 $(GO) run -trimpath ./tools/notices $$($(GO) env GOOS GOARCH) -tags $(TAGS) $(MAIN) >$(dir $(PROGRAM))THIRD_PARTY_NOTICES

release: ## build the CLI for all platforms, the image, the chart and the other release files in bin/release; VERSION=v1.2.3 IMAGE=REGISTRY/fingerpost
	@VERSION="$(call given,VERSION)" IMAGE="$(call given,IMAGE)" tools/release/build.sh

publish: ## push and sign bin/release, and create the GitHub release; needs VERSION, IMAGE, REPOSITORY and CHARTS
	@VERSION="$(call given,VERSION)" IMAGE="$(call given,IMAGE)" tools/release/publish.sh

generate-check: ## check that generated code, formatting and go.mod are up to date
	@$(BRING) generate helm
	@$(GOENV) tools/scripts/generate-check.sh

# Helm requires a semantic version, but git describe prints a bare commit hash if there is no tag.
CHART_VERSION = $(shell echo '$(VERSION)' | sed -E 's/^v//; /^[0-9]+\.[0-9]+\.[0-9]+(-|$$)/!s/^/0.0.0-g/')

chart: ## package the Helm chart as bin/fingerpost-VERSION.tgz, with the image tag VERSION
	@$(BRING) helm
	@mkdir -p bin
	"$$($(BRING) -path helm)" package $(CHART) --version '$(CHART_VERSION)' --app-version '$(VERSION)' --destination bin

IMAGE_ARCHS = $(subst host,$(shell $(GO) env GOHOSTARCH),$(ARCHS))

image: build bin/image ## build the image archive bin/fingerpost-image.tar for amd64 and arm64, without Docker; IMAGE=name:tag, ARCHS=host builds only this machine's architecture
	@for arch in $(subst $(comma), ,$(IMAGE_ARCHS)); do \
		case $$arch in amd64 | arm64) ;; *) echo "invalid architecture $$arch: ARCHS must list amd64, arm64 or host" >&2; exit 2 ;; esac; \
		if [ "$$($(GO) env GOOS)/$$($(GO) env GOARCH)" = linux/$$arch ]; then cp $(PROGRAM) bin/fingerpost-linux-$$arch; \
		else $(MAKE) --no-print-directory build GOOS=linux GOARCH=$$arch PROGRAM=bin/fingerpost-linux-$$arch; fi || exit; \
		$(MAKE) --no-print-directory notices GOOS=linux GOARCH=$$arch PROGRAM=bin/linux-$$arch/ || exit; \
	done
	bin/image -o bin/fingerpost-image.tar -name $(IMAGE) -arch $(IMAGE_ARCHS) -entrypoint /fingerpost -arg agent \
		-label org.opencontainers.image.title=fingerpost -label org.opencontainers.image.version=$(VERSION) 'bin/fingerpost-linux-{arch}=/fingerpost' \
		LICENSE=/licenses/LICENSE 'bin/linux-{arch}/THIRD_PARTY_NOTICES=/licenses/THIRD_PARTY_NOTICES'

image-example: bin/image ## build bin/shop-image.tar, the sample application of docs/getting-started.md
	GOOS=linux CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false -tags $(TAGS) -ldflags '-s -w' -o bin/shop ./examples/shop
	@$(MAKE) --no-print-directory notices GOOS=linux MAIN=./examples/shop PROGRAM=bin/example/
	bin/image -o bin/shop-image.tar -name shop:example -arch $$($(GO) env GOARCH) -entrypoint /shop bin/shop=/shop \
		LICENSE=/licenses/LICENSE bin/example/THIRD_PARTY_NOTICES=/licenses/THIRD_PARTY_NOTICES

image-envoy: bin/image ## build bin/envoy-image.tar for tests, from the pinned Envoy and this machine's glibc; ENVOY_IMAGE=name:tag
	@$(BRING) envoy
	bin/image -o bin/envoy-image.tar -name $(ENVOY_IMAGE) -entrypoint /usr/local/bin/envoy -libs -dir /tmp \
		"$$($(BRING) -path envoy)=/usr/local/bin/envoy"

image-docker: ## build the image with the Dockerfile; BUILDER=IMAGE overrides the builder image
	SOURCE_DATE_EPOCH=0 docker build --build-arg SOURCE_DATE_EPOCH=0 --build-arg VERSION=$(VERSION) $(if $(BUILDER),--build-arg BUILDER=$(BUILDER)) -t $(IMAGE) .

# The image builder is a separate Go module.
.PHONY: bin/image
bin/image:
	@mkdir -p bin
	$(HOSTENV) $(GO) build -C tools/image -o ../../bin/image .

clean: ## remove build outputs, but keep the tool cache
	rm -rf bin bench.json
