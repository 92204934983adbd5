# Meridian. `make demo` runs a demonstration and `make test` the test suite; both first install missing packages.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Finds the cargo that rustup installed, even without a login shell.
export PATH := $(HOME)/.cargo/bin:$(PATH)

# RocksDB takes most of a first build. With sccache it is compiled once per machine, not once per clone.
SCCACHE = $(shell command -v sccache || true)
export RUSTC_WRAPPER ?= $(SCCACHE)

DEMO ?= $(or $(CARGO_TARGET_DIR),target)/release/meridian-demo
COMPARE ?= $(or $(CARGO_TARGET_DIR),target)/release/meridian-compare

.PHONY: help setup walls nextest build dist demo bench bench-geo bench-queues bench-partitions bench-tenants check test test-full lint fmt reference deny clean

help: ## List the targets.
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 18

setup: ## Install missing build and test dependencies (with apt, through sudo if needed).
	@tools/xtask/setup.sh

build: setup ## Build target/release/meridian and the demo.
	cargo build --release -p meridian -p meridian-demo

# A binary that links the shared RocksDB of ROCKSDB_LIB_DIR would not run on another machine.
dist: setup ## Build a tarball and a Debian package in target/dist, and test both.
	env -u ROCKSDB_LIB_DIR cargo build --release --locked -p meridian
	tools/xtask/dist.sh
	tools/xtask/dist-check.sh

# DEMO_ARGS passes options on: `make demo DEMO_ARGS="--regions 1"` kills leaders of one region instead.
demo: build ## Publish 20,000 flights in three regions, isolate one, kill another, and verify every replica.
	$(DEMO) $(DEMO_ARGS)

# BENCH passes options on: `make bench BENCH="--half-seconds 60 --no-nats"`. Nothing else should run meanwhile.
# The benchmarks report ratios. They fail only on wrong data or a run that could not be completed.
bench: ## Benchmark publishing on three nodes against this machine's limits and NATS JetStream (20 min).
	@tools/xtask/setup.sh nats-server
	cargo build --release -p meridian -p meridian-compare
	$(COMPARE) $(BENCH)

bench-geo: setup ## Benchmark geo-replication: catch-up, lag and the effect on publishing (10 min).
	cargo build --release -p meridian -p meridian-compare
	$(COMPARE) regions $(BENCH)

bench-queues: setup ## Benchmark consuming: shared, key-shared, fan-out, latency and backlog (9 min).
	cargo build --release -p meridian -p meridian-compare
	$(COMPARE) queues $(BENCH)

bench-partitions: setup ## Benchmark 500 partitions: idle cost, failover and throughput (30 min, needs root).
	cargo build --release -p meridian -p meridian-compare
	$(COMPARE) partitions $(BENCH)

bench-tenants: setup ## Benchmark tenants: isolation, the cost of authentication and quotas, and memory (10 min).
	cargo build --release -p meridian -p meridian-compare
	$(COMPARE) tenants $(BENCH)

# `make check CRATE=raft` names the package, and TESTS=text picks its tests by name.
check: nextest ## Lint and test the packages with uncommitted changes.
	cargo xtask check $(CRATE) $(if $(TESTS),--tests '$(TESTS)')

test: setup walls nextest ## The gate: lints, all unit and property tests, some simulation seeds and real-process runs.
	cargo xtask verify

test-full: setup walls nextest ## Everything at full depth, with rolling upgrades from the last release and fuzzing.
	cargo xtask verify --full

lint: ## Run the static checks: formatting, generated code, protos, tidy, shellcheck, clippy, rustdoc.
	cargo xtask verify --only format --only codegen --only protos --only tidy --only shell --only clippy --only docs

fmt: ## Format the code.
	cargo fmt --all

reference: nextest ## Regenerate the CLI and configuration references in docs/.
	MERIDIAN_WRITE_REFERENCE=1 cargo nextest run --workspace reference_matches_the_code

walls: setup ## Install cargo-deny, which checks dependency rules, if it is missing (a few minutes).
	@cargo deny --version >/dev/null 2>&1 || cargo install cargo-deny --locked --debug

nextest: setup ## Install cargo-nextest, which runs the tests, if it is missing (a few minutes).
	@cargo nextest --version >/dev/null 2>&1 || cargo install cargo-nextest --version 0.9.132 --locked --debug

deny: walls ## Check dependency restrictions, licences and sources.
	cargo deny check bans licenses sources

clean: ## Remove build output. Compiler caches outside the clone are kept.
	cargo clean
