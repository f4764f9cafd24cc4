# This file has the targets that `make help` prints, and includes the others from beside what they run.
# Dependencies are installed once: those of the build on the machine, and those of the tests in $KETCD_PEERS
# (default: ketcd-peers in the user's cache directory).

SHELL := /bin/bash
.DEFAULT_GOAL := help
.NOTPARALLEL:

CARGO ?= cargo
RUN_ARGS ?=
SETUP := tests/setup
TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
TEST := $(SETUP)/test.sh

include benches/benches.mk
include deploy/release.mk
include tests/tests.mk

.PHONY: run test lint build clean smoke test-all release-check unit simulation sim bench build-needs help

run: build ## Build the release binary and start a broker on 127.0.0.1:9092 (RUN_ARGS="--port 9093" adds arguments)
	@exec target/release/ketcd dev $(RUN_ARGS)

test: build-needs ## Run the tests that need nothing but the build and strace
	@$(SETUP)/strace.sh
	@$(TEST) short $(ALSO)

lint: build-needs ## Check the format, the structure and unused dependencies, and run clippy and rustdoc
	@$(SETUP)/lint.sh

build: build-needs ## Build target/release/ketcd
	$(CARGO) build --release --locked

clean: ## Remove build results, but not installed dependencies
	$(CARGO) clean

smoke: build-needs smoke-peers ## Run twenty tests with real clients, a real etcd and three brokers (needs root)
	@$(TEST) smoke

test-all: export KETCD_NO_SKIPS ?= 1
test-all: build-needs ## Run the lints and all tests, with all clients and servers (needs root, or KETCD_NO_SKIPS=0)
	@$(SETUP)/beside-lints.sh make --keep-going etcd peers test ALSO=long simulation-smoke image-sources apt-locks dist-script

release-check: ## Run all that a release must pass, but not again what has passed on this commit (takes hours)
	@$(SETUP)/release-check.sh test-all simulation simulation-proof kafka-suite seeded upgrades links chaos kubernetes portable macos packages image release-scripts release

unit: build-needs ## Run the unit tests; CRATE=log compiles only those of one crate, and ONLY=text runs those with that text in their name
ifeq ($(CRATE)$(ONLY),)
	@$(TEST) unit
else
	$(CARGO) test --locked $(if $(CRATE),-p ketcd-$(subst _,-,$(CRATE)) -p harness,--lib) -- $(ONLY)
endif

simulation: build-needs ## Run the program in HISTORIES=n (500) simulated histories from the seed FROM=m, or in FILE=path (see tests/simulation)
	@HISTORIES='$(HISTORIES)' FROM='$(FROM)' WITH='$(WITH)' FILE='$(FILE)' EARLIER='$(EARLIER)' $(SETUP)/simulation.sh

sim: build-needs ## Simulate the state machines of a cluster: SEEDS=n seeds on all cores (from FROM=m), or one with its trace (SEED=x); BUG=.. disables a guard
	@test=$${SEED:+one_seed_prints_its_trace}; KETCD_SIM_SEEDS=$${SEEDS:-100000} KETCD_SIM_FROM=$${FROM:-0} \
	KETCD_SIM_SEED=$$SEED KETCD_SIM_BUG=$$BUG $(CARGO) test --release -p ketcd-sim -- --nocapture --skip transactions:: seeds::$${test:-long::many_seeds}

bench: build-needs ## Run the benchmarks
	$(CARGO) bench --locked -p micro -p ketcd

build-needs:
	@$(SETUP)/build.sh

help: ## Print this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile
	@printf '\nEach change must pass .ci/run. tests/README.md has the other targets.\n'
