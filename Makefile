# Meridian. `make demo` shows it at work, `make test` proves it; both first install what is missing.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Cargo installed by rustup is found also where no login shell has set the path.
export PATH := $(HOME)/.cargo/bin:$(PATH)

# RocksDB takes ten minutes to compile on two cores. With sccache that happens once a machine, not once a clone.
SCCACHE = $(shell command -v sccache || true)
export RUSTC_WRAPPER ?= $(SCCACHE)

DEMO ?= $(or $(CARGO_TARGET_DIR),target)/release/meridian-demo
COMPARE ?= $(or $(CARGO_TARGET_DIR),target)/release/meridian-compare

.PHONY: help setup walls nextest build demo bench bench-geo bench-queues bench-partitions check test test-full lint fmt deny clean

help: ## Say what can be made.
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 18

setup: ## Install what building and testing need and this machine lacks (apt, with sudo where needed).
	@xtask/setup.sh

build: setup ## Build `meridian` and the demo, optimised: target/release/meridian.
	cargo build --release -p meridian-daemon -p meridian-demo

# DEMO_ARGS passes options on: `make demo DEMO_ARGS="--regions 1"` kills leaders of one region instead.
demo: build ## Three regions, 20,000 flights, one cut off, one killed; every flight is accounted for everywhere.
	$(DEMO) $(DEMO_ARGS)

# BENCH passes options on: `make bench BENCH="--half-seconds 60 --no-nats"`. Nothing else should run meanwhile.
bench: ## Three nodes under load, what this machine could do at most, and NATS JetStream beside it.
	@xtask/setup.sh nats-server
	cargo build --release -p meridian-daemon -p meridian-compare
	$(COMPARE) $(BENCH)

bench-geo: setup ## Two regions: shipping a backlog, near and far, lag at half load, publishing beside it. Some ten minutes.
	cargo build --release -p meridian-daemon -p meridian-compare
	$(COMPARE) regions $(BENCH)

bench-queues: setup ## Consumers of three nodes: shared, by key, fan-out, latency, a backlog. Some nine minutes.
	cargo build --release -p meridian-daemon -p meridian-compare
	$(COMPARE) queues $(BENCH)

bench-partitions: setup ## Five hundred partitions: at rest, when leaders die, and under load. Needs root, half an hour.
	cargo build --release -p meridian-daemon -p meridian-compare
	$(COMPARE) partitions $(BENCH)

# `make check CRATE=raft` names the package, and TESTS=text picks its tests by name.
check: nextest ## Lint and test the packages with uncommitted changes.
	cargo xtask check $(CRATE) $(if $(TESTS),--tests '$(TESTS)')

test: setup walls nextest ## The gate: lints, all unit and property tests, some simulation seeds and real-process runs.
	cargo xtask verify

test-full: setup walls nextest ## Everything at full depth, with rolling upgrades from the last release and fuzzing.
	cargo xtask verify --full

lint: ## What the suite says about code without running it.
	cargo xtask verify --only format --only codegen --only protos --only tidy --only shell --only clippy --only docs

fmt: ## Format the code.
	cargo fmt --all

walls: setup ## Install cargo-deny, which holds the walls between the rooms up, where it is missing (some minutes).
	@cargo deny --version >/dev/null 2>&1 || cargo install cargo-deny --locked --debug

nextest: setup ## Install cargo-nextest, which runs the tests, where it is missing (some minutes).
	@cargo nextest --version >/dev/null 2>&1 || cargo install cargo-nextest --version 0.9.132 --locked --debug

deny: walls ## Walls, licences and sources.
	cargo deny check bans licenses sources

clean: ## Remove what was built. Compiler caches outside the clone stay.
	cargo clean
