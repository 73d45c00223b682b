# What can be done here: `make help`. Every target installs what it lacks where it may, and says what to install where it
# may not. Run, test, verify and bench have one Cargo profile, and so share one build of RocksDB.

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
# Set by the targets for production alone.
RELEASE :=

.PHONY: help run dashboards test chaos upgrade power-cuts sim sim-soak verify fix bench protocol release deb clean setup

# Builds the program and prints its path. It needs neither the simulator nor what embedded stores have between processes.
BUILD = cargo build $(CARGO_FLAGS) $(RELEASE) --bin raftyard --no-default-features --features cli $(FEATURES) \
  --message-format json-render-diagnostics | sed -nE 's/.*"executable":"([^"]+)".*/\1/p' | tail -n 1

help: ## show this list
	@echo 'usage: make TARGET [ARGS="…"]'
	@sed -nE 's/^([a-z-]+):[^#]*## (.*)/  \1\t\2/p' $(MAKEFILE_LIST) | expand -t 14

# Builds it as well, says meanwhile how far RocksDB is, and leaves the path in $program.
BUILD_SHOWN = bash -c "$$PROGRESS" & progress=$$!; trap 'kill $$progress' EXIT; program=$$($(BUILD)); trap - EXIT; kill $$progress

run: ARGS ?= --load 100000
run: setup ## build and start a playground: three stores, a load of 100,000 keys, a prompt; ARGS replaces the load
	@$(BUILD_SHOWN); exec "$$program" playground $(ARGS)

dashboards: ARGS ?= --load 10000 --traffic 300
dashboards: export WANTED := prometheus
dashboards: setup ## start a playground under load and a Prometheus that watches it; says how to add Grafana
	@$(BUILD_SHOWN); exec etc/prometheus/playground.sh "$$program" playground $(ARGS)

test: setup ## run every test; ARGS goes to cargo test
	cargo test $(CARGO_FLAGS) $(FEATURES) --workspace $(ARGS)

chaos: MINUTES ?= 10
chaos: setup ## disturb clusters of real processes for MINUTES=10; CHAOS_SEED and CHAOS_NETWORK choose what exactly
	CHAOS_MINUTES=$(if $(CHAOS_NETWORK),$(MINUTES),$$(( $(MINUTES) - $(MINUTES) / 3 ))) \
	  cargo test $(CARGO_FLAGS) $(FEATURES) -p raftyard --test chaos -- --nocapture --test-threads 1 $(ARGS)
	@# Stores come and go for the rest of the time; a network is a wish for the test above.
	$(if $(CHAOS_NETWORK),,CHAOS_MINUTES=$$(( $(MINUTES) / 3 )) \
	  cargo test $(CARGO_FLAGS) $(FEATURES) -p raftyard --test moves -- --nocapture --test-threads 1 $(ARGS))

upgrade: FROM ?= c60df34
upgrade: setup ## upgrade a cluster of the released version FROM=c60df34 process by process, under load; builds that version first
	@# The other version has a build of its own, so RocksDB is compiled once more.
	test -d target/released/$(FROM) || git worktree add --detach target/released/$(FROM) $(FROM)
	cd target/released/$(FROM) && cargo build --locked --bin raftyard
	RAFTYARD_RELEASED=$(CURDIR)/target/released/$(FROM)/target/debug/raftyard \
	  cargo test $(CARGO_FLAGS) $(FEATURES) -p raftyard --test moves -- --nocapture a_released_version $(ARGS)

power-cuts: CUTS ?= 100
power-cuts: setup ## cut the power of a cluster's disk CUTS=100 times, and see that all stores start with all data; as root
	@[ "$$(id -u)" = 0 ] || { echo 'make power-cuts mounts file systems: run it as root'; exit 1; }
	@command -v mkfs.xfs >/dev/null || apt-get -o DPkg::Lock::Timeout=120 -qq install -y --no-install-recommends xfsprogs
	@# In a mount namespace of its own: however the test ends, the kernel takes the mounts and their devices back.
	unshare --mount env POWER_CUTS=$(CUTS) cargo test $(CARGO_FLAGS) $(FEATURES) -p raftyard --test power_cuts -- --nocapture $(ARGS)

protocol: setup ## generate the code of proto/*.proto anew, after a change there
	UPDATE_PROTOCOL=1 cargo test $(CARGO_FLAGS) -p raftyard-proto-generator

sim: SEED ?= 0
sim: PROFILE ?= everything
sim: setup ## run one simulated cluster: SEED=0 PROFILE=everything; ARGS goes to raftyard-sim, see ARGS=--help
	cargo run $(CARGO_FLAGS) -p raftyard-sim --example raftyard-sim -- --seed $(SEED) --profile $(PROFILE) $(ARGS)

sim-soak: MINUTES ?= 10
sim-soak: JOBS ?= 2
sim-soak: SEED ?= $(shell date +%s)
sim-soak: setup ## run simulated clusters under every profile for MINUTES=10, JOBS=2 at a time, from SEED on (now)
	cargo run $(CARGO_FLAGS) -p raftyard-sim --example raftyard-sim -- --minutes $(MINUTES) --jobs $(JOBS) --seed $(SEED) --profile all $(ARGS)

verify: setup ## check formatting, lints, documentation, layers and dependencies; changes nothing
	cargo fmt --all --check
	cargo clippy $(CARGO_FLAGS) $(FEATURES) --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS='-D warnings' cargo doc $(CARGO_FLAGS) --workspace --no-deps --document-private-items
	@# The whole workspace, so that `make test` builds nothing again.
	cargo test $(CARGO_FLAGS) $(FEATURES) --workspace --test layers
	@if ! command -v cargo-deny >/dev/null; then \
	  echo 'skipped: cargo-deny is not installed (cargo install --locked cargo-deny)'; \
	else \
	  cargo deny check bans licenses sources; \
	  if cargo deny fetch db; then cargo deny check advisories; \
	  else echo 'skipped: the database of advisories cannot be fetched from here'; fi; \
	fi

fix: setup ## format, and mend what clippy can mend
	cargo clippy $(CARGO_FLAGS) $(FEATURES) --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

bench: setup ## measure; ARGS goes to the benches
	@if ! compgen -G 'benches/*.rs' >/dev/null; then echo 'there is no bench in benches/ yet'; exit 1; fi
	cargo bench $(CARGO_FLAGS) $(FEATURES) --profile dev --bench '*' -- $(ARGS)

release deb: RELEASE := --release
release: setup ## build the program for production, as target/release/raftyard; compiles RocksDB once more
	@$(BUILD_SHOWN); echo "$$program"

deb: DEB_DIR ?= target
deb: setup ## make a Debian package of the program for production in DEB_DIR=target
	@$(BUILD_SHOWN); etc/debian/build "$$program" $(DEB_DIR)

clean: ## remove everything that was built, RocksDB included
	cargo clean

# RocksDB is one crate to cargo, whose progress stands still for as long as RocksDB takes. So its files are counted.
define PROGRESS
total=$$(cat "$${CARGO_HOME:-$$HOME/.cargo}"/registry/src/*/librocksdb-sys-*/rocksdb_lib_sources.txt 2>/dev/null | grep -c .)
while sleep 15 </dev/null >/dev/null 2>&1; do
  out=$$(ls -td "$${CARGO_TARGET_DIR:-target}"/*/build/librocksdb-sys-*/out 2>/dev/null | head -n 1)
  compiled=$$([ -z "$$out" ] || find "$$out" -name '*.o' | wc -l)
  if [ "$$compiled" != "$${before=$$compiled}" ]; then
    [ ! -t 2 ] || printf '\r\033[K' >&2
    echo "RocksDB: $$compiled of about $$total files are compiled" >&2
  fi
  before=$$compiled
done
endef
export PROGRESS

# RocksDB wants a C++ compiler and, to read its header, libclang with clang's own headers.
define SETUP
if ! command -v cargo >/dev/null; then
  echo 'cargo is missing: install Rust 1.88 or newer (https://rustup.rs); the one of Debian 12 is too old' >&2
  exit 1
fi
missing=()
command -v c++ >/dev/null || missing+=(g++)
for program in $${WANTED:-}; do command -v "$$program" >/dev/null || missing+=("$$program"); done
if [ -z "$${LIBCLANG_PATH:-}" ]; then
  if command -v dpkg-query >/dev/null; then
    dpkg-query -W -f='$${db:Status-Abbrev}\n' 'libclang-*-dev' 2>/dev/null | grep -q ^ii || missing+=(libclang-dev)
  else
    ldconfig -p | grep -q libclang || missing+=(libclang-dev)
  fi
fi
[ $${#missing[@]} -gt 0 ] || exit 0
if ! command -v apt-get >/dev/null; then as_root=unable
elif [ "$$(id -u)" = 0 ]; then as_root=
elif sudo -n true 2>/dev/null; then as_root='sudo -n'
else as_root=unable; fi
if [ "$$as_root" = unable ]; then
  echo "missing: $${missing[*]} (Debian's names). Install them, for example: sudo apt-get install $${missing[*]}" >&2
  exit 1
fi
echo "installing $${missing[*]}"
$$as_root apt-get -o DPkg::Lock::Timeout=120 -qq update
# At runlevel 1 packages start no services.
$$as_root env RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive \
  apt-get -o DPkg::Lock::Timeout=120 -qq install -y --no-install-recommends ca-certificates "$${missing[@]}"
endef
export SETUP

setup:
	@bash -euo pipefail -c "$$SETUP"
