# What can be done here: `make help`. Every target installs what it lacks where it may, and says what to install where
# it may not. All targets call Cargo through `scripts/cargo`, and so share one RocksDB.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# A fresh rustup puts cargo where only new shells look.
export PATH := $(PATH):$(HOME)/.cargo/bin

# Extra flags for every cargo call, for example CARGO_FLAGS=--locked.
CARGO_FLAGS ?=
# The program's allocator: jemalloc or system. jemalloc cannot be compiled in a directory with a space in its path.
ALLOCATOR ?= $(if $(word 2,$(abspath $(or $(CARGO_TARGET_DIR),target))),system,jemalloc)
ifeq ($(ALLOCATOR),jemalloc)
FEATURES := --features jemalloc
else ifeq ($(ALLOCATOR),system)
FEATURES :=
else
$(error ALLOCATOR=$(ALLOCATOR) is unknown: choose jemalloc or system)
endif
# Whether the program for production is built with a profile: auto (where the tools are there), yes or no.
PGO ?= auto
# A program that is built already: `make dist` and `make deb` then pack it, and compile nothing.
BUILT :=
# `make dist CROSS=aarch64` builds for Arm on another processor, with Debian's tools.
CROSS :=
# Set by the targets for production alone.
RELEASE :=
CARGO := scripts/cargo
# The commit of the last release: `make upgrade` begins with it, and `make bench` compares with it.
LAST_RELEASE := 678f8405

.PHONY: help run dashboards build test test-long test-all release-check s3 minio clients page picture chaos drills balance kubernetes pods kubelet etcd-model patroni upgrade power-cuts sim sim-soak sim-space hunts lint verify fix bench counts protocol release dist dist-test install-test deb deb-test clean setup

# Builds what the flags in $(2) select, and prints the path of the executable $(1).
executable = $(CARGO) build $(CARGO_FLAGS) $(FEATURES) $(2) --message-format json-render-diagnostics \
  | sed -nE 's,.*"executable":"([^"]+/$(1))".*,\1,p'
# The program needs neither the simulator nor what embedded stores have between processes.
ONLY_PROGRAM := --package raftyard --bin raftyard --no-default-features --features cli
# With an example, Cargo counts the dev-dependencies. So the program's crates have the features of the tests, and
# `make test` does not build them again.
PROGRAM = program=$$($(call executable,raftyard,$(ONLY_PROGRAM) --package raftyard-features --package raftyard-tools --example run-tests))
RELEASE_PROGRAM = program=$(if $(BUILT),"$(BUILT)",$$(PGO=$(PGO) scripts/release $(CARGO_FLAGS) $(FEATURES) $(ONLY_PROGRAM) --features s3))
ARCHIVE = $(RELEASE_PROGRAM); archive=$$(scripts/archive "$$program" "$(DIST_DIR)")
# Suites wait for each other.
ALONE = scripts/alone 'make $@'
# Tools and tests select the whole workspace. Their crates then have the same features, and are built once.
SIMULATOR = simulator=$$($(call executable,raftyard-sim,--workspace --example raftyard-sim))
RUNNER = runner=$$($(call executable,run-tests,--workspace --example run-tests))
BUILD = $(CARGO) build $(CARGO_FLAGS) $(FEATURES) --workspace --lib --bins --tests --examples --bench '*'
# Runs the tests with one of these parts in their names, or of those in ARGS: one after the other, the ignored ones too.
# $(2) is a command that starts the runner, and $(3) has flags for it.
long_tests = $(RUNNER); $(2) $(ALONE) "$$runner" --long --show-output $(3) $(filter --%,$(ARGS)) $(or $(filter-out --%,$(ARGS)),$(1)) \
  -- $(CARGO_FLAGS) $(FEATURES) --workspace

help: ## show this list
	@echo 'usage: make TARGET [ARGS="…"]'
	@sed -nE 's/^([a-z0-9-]+):[^#]*## (.*)/  \1\t\2/p' $(MAKEFILE_LIST) | expand -t 17

run: LOAD := --load 100000
run: ARGS ?= --api txn --example-ports
run: setup ## build and start a transactional playground: three stores, a load of 100,000 keys, a prompt; ARGS other than --api replace the load
	@$(PROGRAM); exec "$$program" playground $(ARGS) $(if $(ARGS),$(if $(filter-out --api --api=% raw txn --example-ports,$(ARGS)),,$(LOAD)))

dashboards: ARGS ?= --api txn --load 10000 --traffic 300
dashboards: export WANTED := prometheus
dashboards: setup ## start a playground under load and a Prometheus that watches it; says how to add Grafana
	@$(PROGRAM); exec etc/prometheus/playground.sh "$$program" playground $(ARGS)

build: setup ## build all code: program, tests, examples and benches; target/cargo-timings shows where the time went
	$(BUILD) --timings

# The crate `features` keeps the features of the whole workspace, so one crate's tests need no other build.
PACKAGE = $(shell sed -n 's/^name = "\(raftyard.*\)"/\1/p' components/*/$(CRATE)/Cargo.toml 2>/dev/null | head -n 1)
SELECTION = --package raftyard-features --package $(if $(filter raftyard,$(CRATE)),raftyard,$(or $(PACKAGE), \
  $(error CRATE=$(CRATE) is unknown: choose raftyard or one of $(notdir $(wildcard components/*/*)))))

# Machines and drivers do not wait for RocksDB. Once it is there, they take its Zstandard, and so share the one build.
ifeq ($(ROCKSDB_LIB_DIR)$(wildcard $(or $(CARGO_TARGET_DIR),target)/rocksdb/*/complete),)
sim sim-soak sim-space hunts protocol: export ROCKSDB := none
ifneq ($(filter-out engine_rocks embed server raftyard,$(CRATE)),)
test: export ROCKSDB := none
endif
endif

test: $(if $(CRATE),setup,build) ## run the tests that CI runs, or those of CRATE=region; ARGS has parts of tests' names, --show-output, --list or --no-run
	@$(RUNNER); $(if $(filter --list --no-run,$(ARGS)),,$(ALONE)) "$$runner" $(ARGS) -- $(CARGO_FLAGS) $(FEATURES) $(if $(CRATE),$(SELECTION),--workspace)

TEST_ALL = $(if $(filter none,$(PARTS)),,$(ALONE)) scripts/test-all
test-all: ## run all usual suites, or PARTS="chaos upgrade", PARTS=failed or PARTS=none, and print each one's last result; as root
	@$(TEST_ALL) $(PARTS)

release-check: ## the same for what only a release needs: upgrades of older versions, installs, the archive, Kubernetes, balance
	@$(TEST_ALL) --release $(PARTS)

s3: setup ## lint and test the folders in S3, against a server on loopback; only builds for production have them
	$(CARGO) clippy $(CARGO_FLAGS) --package raftyard-folders --features s3 --all-targets -- -D warnings
	$(CARGO) test $(CARGO_FLAGS) --package raftyard-folders --features s3

minio: $(if $(BUILT),,setup) ## back up to conda-forge's MinIO and restore, with the program for production, while MinIO is killed; as root
	@[ "$$(id -u)" = 0 ] || { echo 'make minio makes namespaces: run it as root'; exit 1; }
	@WANTED='curl iproute2' scripts/setup
	@programs=$$(scripts/conda minio-server); $(RELEASE_PROGRAM); \
	$(ALONE) unshare --net --pid --kill-child --mount-proc tests/minio.sh "$$program" "$$programs/minio"

# Debian's package, unless a command shows that it is there.
unless = $(shell $(1) >/dev/null 2>&1 || echo $(2))
clients: export WANTED = curl $(call unless,etcdctl --help,etcd-client) $(call unless,python3 -m pip --version,python3-pip) $(call unless,go version,golang-go) \
  $(call unless,javac -version,default-jdk-headless) $(call unless,mvn --version,maven)
clients: setup ## run all programs of docs/clients.md: curl, Python, Go, Java and Rust; also jetcd, etcd3gw, grpcio, refusals and kills; skips none
	@$(call long_tests,system::clients_page:: system::etcd::clients:: system::rights::foreign:: ::raw_requests_over_the_kill,RAFTYARD_NO_SKIP=1)

page picture: export WANTED := $(if $(CHROMIUM),,chromium) $(if $(shell command -v node),,nodejs)
page: setup ## test the status page in Chromium, or in the browser at CHROMIUM; leaves pictures in target/page
	@$(PROGRAM); RAFTYARD="$$program" $(ALONE) node $(ARGS) tests/page/tests.mjs

picture: MINUTES = 8
picture: export WANTED += pngquant
picture: setup ## make the README's picture of the status page anew, from MINUTES of full load on the release build, or on the program BUILT
	@$(RELEASE_PROGRAM); mkdir -p target; MINUTES=$(MINUTES) RAFTYARD="$$program" node tests/page/picture.mjs target/status-page.png
	pngquant --force --strip --nofs --output docs/status-page.png target/status-page.png

chaos drills test-long upgrade: export CHAOS_SEED := $(or $(CHAOS_SEED),$(shell date +%s))
chaos: MINUTES ?= 10
chaos: setup ## disturb clusters of real processes for MINUTES=10 with fresh seeds; CHAOS_SEED and CHAOS_NETWORK choose what exactly
	@$(call long_tests,system::chaos:: $(if $(CHAOS_NETWORK),,system::moves::three_stores_become_five),CHAOS_MINUTES=$(MINUTES))

drills: MINUTES ?= $(if $(RUNS),,30)
drills: JOBS ?= 3
drills: export WANTED := iproute2
drills: setup ## let faults last, and follow health's remedies, for MINUTES=30 or RUNS fresh seeds, JOBS=3 at a time; SITES=1 or SITES=2 for only such plans; PLAN=SEED or PLAN="LINE" plays one; as root
	@$(call long_tests,system::drills::on_request,$(if $(PLAN),DRILL_PLAN='$(PLAN)') $(MINUTES:%=DRILL_MINUTES=%) $(RUNS:%=DRILL_RUNS=%) $(SITES:%=DRILL_SITES=%) DRILL_JOBS=$(JOBS))

# The clients of these tests never pause, so each test needs the machine.
FULL_LOAD := $(addprefix system::,moves:: hosted::clients:: backups:: embedding:: bank:: jobs:: overload:: slow_disks:: flipped_bits:: recovery::two_of_three rights::bench::) \
  regions_split_and_move while_stores_are_killed a_transaction_of_100_mb thirty_members
# These mostly wait, or only compute.
LIGHT := $(addprefix system::,diagnosis:: recovery::manual:: recovery::a_ recovery::three_of_five rights::policy:: rights::ctl:: rights::etcd_changes:: \
  rights::walk::random::) $(addprefix library::,recovery:: backups:: log_backups::)
test-long: setup ## run the tests that are too long for CI, and the long forms of others, once with a fresh CHAOS_SEED
	@$(call long_tests,$(FULL_LOAD) $(LIGHT),CHAOS_MINUTES=0,$(LIGHT:%=--light=%))

balance: setup ## watch clusters of real processes balance themselves with default settings, for about 20 minutes; ARGS goes to the tests
	@command -v go >/dev/null || { echo 'make balance takes its load from client-go: install Go 1.19 or newer'; exit 1; }
	@$(call long_tests,system::balance::,BALANCE_IN_FULL=1)

kubernetes: setup ## run kube-apiserver on the etcd port under faults, through an upgrade and between two sites, its storage tests, and kubeadm; ARGS=kubernetes::PART for apiservers, deployment, sites, storage or kubeadm
	@command -v go >/dev/null || { echo 'make kubernetes builds the tests of Kubernetes: install Go 1.26 or newer'; exit 1; }
	@programs=$$(scripts/kubernetes); released=$(if $(findstring deployment,$(or $(filter-out --%,$(ARGS)),deployment)),$${RAFTYARD_RELEASED:-$$(scripts/released $(LAST_RELEASE) $(FEATURES))}); \
	$(call long_tests,system::etcd::kubernetes::,KUBERNETES_BIN="$$programs" RAFTYARD_RELEASED="$$released")

pods: export WANTED := bubblewrap curl iproute2 nftables python3
pods: setup ## run servers and a log backup as the pods of etc/kubernetes-secure, with TLS and rights, without Kubernetes; as root
	@[ "$$(id -u)" = 0 ] || { echo 'make pods makes namespaces: run it as root'; exit 1; }
	@programs=$$(scripts/kubernetes); $(PROGRAM); \
	$(ALONE) unshare --net --pid --kill-child --mount-proc python3 tests/kubernetes/pods.py "$$program" "$$programs/kubectl"

kubelet: $(if $(BUILT),,setup) ## build the image, and follow docs/kubernetes.md on a real node with a kubelet and containerd; as root
	@WANTED='buildah containerd containernetworking-plugins debootstrap iproute2 procps runc' scripts/setup
	@programs=$$(scripts/conda minio-server); $(RELEASE_PROGRAM); \
	$(ALONE) tests/kubernetes/node.sh "$$program" "$$PWD/tests/kubernetes/kubelet.sh" "$$programs/minio"

etcd-model: export WANTED = $(call unless,etcdctl --help,etcd-client)
etcd-model: setup ## compare users, roles and random requests with etcd 3.7, also while servers restart and are cut off, and move data between both; builds that etcd with Go
	@etcd=$$(scripts/etcd); $(call long_tests,$(addprefix system::etcd::,model:: moving:: tools::make_mirror),PATH="$$etcd:$$PATH")

patroni: export WANTED := patroni $(if $(shell command -v dpkg-query),python3-etcd) $(if $(wildcard /usr/lib/postgresql/*/bin/initdb)$(shell command -v initdb),,postgresql)
patroni: setup ## let Patroni fail a PostgreSQL over on the etcd port, with a password, while servers are killed
	@$(call long_tests,system::etcd::patroni::)

upgrade: FROM ?= $(LAST_RELEASE)
upgrade: setup ## upgrade a cluster of the last release, or of the commit FROM, process by process under load; builds that version first
	@released=$$(scripts/released $(FROM) $(FEATURES)); \
	if grep -q "message Absorb" target/released/$(FROM)/proto/raftyard/log.proto; then export RAFTYARD_RELEASED_MERGES=1; fi; \
	$(call long_tests,::a_released_version,RAFTYARD_RELEASED="$$released")

power-cuts: CUTS ?= 100
power-cuts: setup ## cut the power of a cluster's disk CUTS=100 times, and see that all stores start with all data; as root
	@[ "$$(id -u)" = 0 ] || { echo 'make power-cuts mounts file systems: run it as root'; exit 1; }
	@command -v mkfs.xfs >/dev/null || apt-get -o DPkg::Lock::Timeout=120 -qq install -y --no-install-recommends xfsprogs
	@# In a mount namespace of its own: however the test ends, the kernel takes the mounts and their devices back.
	@$(call long_tests,system::power_cuts::,POWER_CUTS=$(CUTS) unshare --mount)

protocol: GENERATOR = $(CARGO_FLAGS) --package raftyard-proto-generator --features generator --example proto-generator
protocol: setup ## generate the code of proto/*.proto anew, after a change there
	$(CARGO) clippy $(GENERATOR) -- -D warnings
	$(CARGO) run $(GENERATOR)
	scripts/protocol-checksum >proto/checksum.txt

sim: SEED ?= 0
sim: PROFILE ?= everything
sim: setup ## run one simulated cluster: SEED=0 PROFILE=everything; ARGS goes to raftyard-sim, see ARGS=--help
	@$(SIMULATOR); "$$simulator" --seed $(SEED) --profile $(PROFILE) $(ARGS)

sim-soak: MINUTES ?= $(if $(RUNS),,10)
sim-soak: JOBS ?= 2
sim-soak: SEED ?= $(shell date +%s)
sim-soak: setup ## run RUNS simulated clusters, or for MINUTES=10, JOBS=2 at a time, each with its own seed from SEED on (now)
	@$(SIMULATOR); $(ALONE) "$$simulator" $(MINUTES:%=--minutes %) $(RUNS:%=--runs %) --jobs $(JOBS) --seed $(SEED) --profile all $(ARGS)

sim-space: RUNS ?= 100
sim-space: JOBS ?= 2
sim-space: SEED ?= $(shell date +%s)
sim-space: setup ## fill and cure two simulated sites RUNS=100 times, JOBS=2 at a time, each with its own seed from SEED on (now)
	@$(SIMULATOR); $(ALONE) "$$simulator" --runs $(RUNS) --jobs $(JOBS) --seed $(SEED) --profile calm --scene full_sites_are_cured $(ARGS)

hunts: HUNTS := components/testing/sim/tests/hunts.txt
hunts: setup ## choose anew the seeds that find the planted bugs, after a change of the order of events
	@$(SIMULATOR); $(ALONE) "$$simulator" --hunts "$(HUNTS)" --jobs $$(nproc)

lint: export RUSTC_WORKSPACE_WRAPPER := clippy-driver
lint: setup ## check formatting and lints, in the build of the tests; changes nothing
	cargo fmt --all --check
	@clippy-driver --version >/dev/null || { echo 'clippy is missing: rustup component add clippy'; exit 1; }
	$(BUILD)
	@# Cargo keeps the warnings of each crate, and repeats them.
	@messages=$$($(BUILD) --quiet --message-format json); \
	! grep -q '"reason":"compiler-message"' <<<"$$messages" || { echo 'make lint fails for the warnings above'; exit 1; }

verify: lint s3 ## the same, and check S3, documentation, layers and dependencies
	RUSTDOCFLAGS='-D warnings' $(CARGO) doc $(CARGO_FLAGS) $(FEATURES) --workspace --lib --no-deps --document-private-items
	$(CARGO) test $(CARGO_FLAGS) $(FEATURES) --workspace --test tools
	@if ! command -v cargo-deny >/dev/null; then \
	  echo 'skipped: cargo-deny is not installed (cargo install --locked cargo-deny)'; \
	else \
	  cargo deny check bans licenses sources; \
	  if cargo deny fetch db; then cargo deny check advisories; \
	  else echo 'skipped: the database of advisories cannot be fetched from here'; fi; \
	fi

fix: setup ## format, and repair what clippy can repair
	$(CARGO) clippy $(CARGO_FLAGS) $(FEATURES) --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

bench: NEEDS_ETCD = $(if $(filter-out --%,$(ARGS)),$(filter etcd% txn% r8,$(ARGS)),all)
bench: setup ## measure, beside the last release or the program RAFTYARD_BENCH_BEFORE (empty for none); ARGS goes to the benches
	@$(if $(filter --list,$(ARGS)),,export RAFTYARD_BENCH_BEFORE=$${RAFTYARD_BENCH_BEFORE-$$(scripts/released $(LAST_RELEASE) $(FEATURES) \
	  || echo 'the bench goes on without the last release' >&2)}; \
	  $(if $(NEEDS_ETCD),if etcd=$$(scripts/etcd); then PATH=$$etcd:$$PATH; else echo 'the bench goes on with the etcd on PATH' >&2; fi;)) \
	$(if $(filter --list,$(ARGS)),,$(ALONE)) $(CARGO) bench $(CARGO_FLAGS) $(FEATURES) --profile measure --workspace --bench '*' -- $(ARGS)

# For `.ci/run`, with ARGS=--check or ARGS=--record. The bench is that of `make build`, so nothing is built again.
# BENCH=rights runs another target in that build.
counts: BENCH := instructions
counts: export WANTED := valgrind
counts: setup
	@case $$(scripts/rocksdb) in *-conda/lib) rocksdb=conda-forge;; *-compiled/lib) rocksdb=compiled;; *) rocksdb=other;; esac; \
	origin=$(if $(FEATURES),$$([ ! -d "$${CARGO_TARGET_DIR:-target}/jemalloc" ] || echo "Debian's ")); \
	RAFTYARD_BENCH_BUILD="$$(rustc --version | cut -d ' ' -f 1,2), $$rocksdb RocksDB, $${origin}$(ALLOCATOR)" \
	  $(CARGO) test $(CARGO_FLAGS) $(FEATURES) --workspace --bench '*' -- --bench $(BENCH) $(ARGS)

release dist dist-test deb deb-test minio kubelet picture: RELEASE := yes
release dist dist-test deb deb-test minio kubelet: export WANTED := curl
# Such a program must run on other machines.
release dist dist-test deb deb-test minio kubelet: export ROCKSDB := compiled
release: setup ## build the program for production, as target/release/raftyard, with RocksDB inside; PGO=no for no profile
	@$(RELEASE_PROGRAM); echo "$$program"

ifneq ($(CROSS),)
ifneq ($(CROSS) $(MAKECMDGOALS),aarch64 dist)
$(error the only cross build is `make dist CROSS=aarch64`)
endif
dist: export WANTED := g++-aarch64-linux-gnu qemu-user
export CARGO_BUILD_TARGET := aarch64-unknown-linux-gnu
# RocksDB and the C++ library are found there by their names alone.
override export CARGO_TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)/cross
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER := aarch64-linux-gnu-gcc
export CXX := aarch64-linux-gnu-g++
export STRIP := aarch64-linux-gnu-strip
# The program writes its own manual pages. A training would take hours there.
export EMULATOR := qemu-aarch64
override PGO := no
endif

dist dist-test kubelet: export STATIC := yes
dist dist-test: DIST_DIR ?= target/dist
dist: $(if $(BUILT),,setup) ## make an archive with a static program for other Linux machines in DIST_DIR=target/dist; CROSS=aarch64 builds for Arm
	@$(ARCHIVE); echo "$$archive"

dist-test: $(if $(BUILT),,setup) ## make that archive, and follow docs/install.md with it in a fresh system without a compiler; as root
	@[ "$$(id -u)" = 0 ] || { echo 'make dist-test changes the root directory: run it as root'; exit 1; }
	@WANTED=debootstrap scripts/setup
	@$(ARCHIVE); tests/dist.sh "$$archive"

install-test: setup ## install the program and embed the library as docs/install.md tells, each from an empty directory
	PROFILE=dev tests/install.sh $(or $(ARGS),rocksdb git path embed client)

deb: DEB_DIR ?= target
deb: $(if $(BUILT),,setup) ## make a Debian package of the program for production in DEB_DIR=target
	@$(RELEASE_PROGRAM); etc/debian/build "$$program" $(DEB_DIR)

deb-test: $(if $(BUILT),,setup) ## make that package, and try it under systemd in a virtual machine; OLD=FILE is a package to upgrade from; as root
	@WANTED='debootstrap e2fsprogs qemu-system-x86' scripts/setup
	@$(RELEASE_PROGRAM); out=$$(mktemp -d); trap 'rm -r "$$out"' EXIT; etc/debian/build "$$program" "$$out"; $(ALONE) tests/deb.sh "$$out"/*.deb $(OLD)

clean: ## remove everything that was built, RocksDB included
	cargo clean

# Debian's jemalloc only shortens a first build.
setup:
	@[ -z "$(CROSS)" ] || [ -d "$$(rustc --print target-libdir --target $(CARGO_BUILD_TARGET))" ] || rustup target add $(CARGO_BUILD_TARGET)
	@OPTIONAL=$(if $(FEATURES),$(if $(RELEASE)$(wildcard $(or $(CARGO_TARGET_DIR),target)/debug),,libjemalloc-dev)) scripts/setup
	@[ "$${ROCKSDB:-}" = none ] || scripts/rocksdb --tell >/dev/null
	@[ -d "$${CARGO_TARGET_DIR:-target}/$(if $(RELEASE),release,debug)" ] || \
	  echo 'Rust: a first build; on two cores the program takes about 10 minutes, the tests 5 more, and a release longer' >&2
