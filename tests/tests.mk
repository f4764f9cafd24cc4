# The targets that run one set of tests, or a longer form of it. The Makefile includes this file, and
# tests/README.md describes the sets.

RELEASES := tests/integration/released/versions
CRATES := $(filter-out sim,$(patsubst src/%/Cargo.toml,%,$(wildcard src/*/Cargo.toml)))
NEW_SEED := export KETCD_SEED=$${KETCD_SEED:-$$RANDOM$$RANDOM}; echo "KETCD_SEED=$$KETCD_SEED"

.PHONY: broker metadata process clients cluster tiered lint-scripts actionlint deny image-sources apt-locks dist-script properties
.PHONY: fuzz-smoke fuzz steps torture hostile scale browser pictures groups-long applications chaos links
.PHONY: bank operators seeded instructions simulation-smoke simulation-proof sim-transactions sim-tiering sim-bugs kubernetes arm portable
.PHONY: kafka-suite macos upgrades record-release real-size peers smoke-peers etcd

# --- The sets of `make test-all`

# Send raw frames to a broker in the test process.
broker: build-needs
	@$(TEST) broker

# Test the metadata on the embedded store and on real etcd servers.
metadata: build-needs etcd
	@$(TEST) metadata metadata_broker

# Test broker processes: outage of etcd, kill -9, full disk, system calls, exit codes.
process: build-needs etcd
	@for peer in strace faketime python; do $(SETUP)/$$peer.sh || exit 1; done
	@$(TEST) process

# Test real clients and Apache Kafka's tools against the binary.
clients: build-needs etcd peers
	@$(TEST) clients

# Test three brokers and an etcd that are killed, paused, disconnected and stopped under load.
cluster: build-needs etcd
	@$(SETUP)/python.sh
	@$(SETUP)/java.sh
	@$(SETUP)/go.sh
	@$(SETUP)/s3.sh
	@$(SETUP)/faketime.sh
	@$(TEST) cluster

# Test tiered storage with an S3 server that is slow, away or wrong.
tiered: build-needs etcd
	@for peer in s3 python java kafka; do $(SETUP)/$$peer.sh || exit 1; done
	@$(TEST) tiered

# --- Other checks of `make test-all`

# Check the scripts with ShellCheck, Ruff and mypy.
lint-scripts:
	@$(SETUP)/lint-scripts.sh

# Check the workflows of GitHub.
actionlint:
	@$(SETUP)/actionlint.sh

# Check the dependencies for banned crates, licences and sources.
deny:
	@$(SETUP)/deny.sh --workspace check --hide-inclusion-graph bans licenses sources

# Test that the image's build gets each file that the last `make test` has read for the program, and no local data.
image-sources:
	@tests/packaging/image/sources.sh "$(TARGET_DIR)/debug"
	@tests/packaging/image/omissions.sh

# Test that the set-up waits for each of apt's locks.
apt-locks:
	@$(SETUP)/test-apt-locks.sh

# Test the steps of `make dist`, with stand-ins for the compiler.
dist-script:
	@tests/packaging/dist.sh

# --- Longer tests

# Run the unit tests with a new seed (or KETCD_SEED=n), and 256 times TIMES=n (100) random cases per property.
properties: build-needs
	@$(NEW_SEED); \
	PROPTEST_CASES=$$((256 * $${TIMES:-100})) $(CARGO) test --locked --release --lib $(addprefix -p ketcd-,$(subst _,-,$(CRATES)))

# Run each fuzz target for a minute with libFuzzer, on the stable toolchain.
fuzz-smoke: build-needs
	@tests/fuzz/run.sh 60

# Run one fuzz target (TARGET=batch; default: all) for FOR=n seconds (3600).
fuzz: build-needs
	@tests/fuzz/run.sh $(or $(FOR),3600) $(TARGET)

# Kill a broker and the commands after every step that changes something: nothing acknowledged is lost, and a repetition completes.
steps: build-needs
	@for peer in strace python kafka; do $(SETUP)/$$peer.sh || exit 1; done
	@KETCD_STEPS=1 $(TEST) crash_points
	KETCD_STEPS=1 $(CARGO) test --locked --test system -- adoption_completes_after_a_kill
	@$(MAKE) unit CRATE=log

# Test damaged data directories: a new seed, TIMES=n (40) times as many random cases, every pair of files, and the tables of single faults.
torture: build-needs etcd
	@$(MAKE) unit CRATE=log ONLY=one_fault
	KETCD_TORTURE=1 $(CARGO) test --locked --test system -- bad_replica::
	@$(NEW_SEED); \
	KETCD_TORTURE=$${TIMES:-40} $(CARGO) test --locked --release -p ketcd --test integration torture::

# Test malicious clients against a broker with 512 MiB, and their effect on a normal client.
hostile: build-needs
	KETCD_TEST_LONG=1 $(CARGO) test --locked --release -p ketcd --test integration -- --nocapture --skip broker:: hostile::

# Count the costs of large logs and many clients at TIMES=n (5) times the sizes of `make test-all`, with MINUTES=n (60) of clients that come and go.
# ONLY=module chooses tests, BROKER=path a program.
scale: $(if $(BROKER),build-needs,build) etcd
	KETCD_CHURN_MINUTES=$(or $(MINUTES),60) KETCD_SCALE=$(or $(TIMES),5) KETCD_BENCH_BROKER=$(abspath $(or $(BROKER),target/release/ketcd)) \
	$(CARGO) test --locked --test system -- --nocapture --test-threads=1 --skip cluster:: scale::$(ONLY)

# Test the web UI in Chromium with 10,000 topics, and measure its cost.
browser: build-needs
	@$(SETUP)/browser.sh
	KETCD_TEST_LONG=1 $(CARGO) test --locked --release -p ketcd --test system -- --nocapture browser::

# Take the manual's pictures of the web UI again, and write them to docs/.
pictures: build-needs
	@$(SETUP)/browser.sh
	KETCD_BLESS=1 $(CARGO) test --locked --test system -- browser::pictures

# Test groups of real clients with ten times as many kills and rebalances.
groups-long: build-needs peers
	KETCD_TEST_LONG=1 $(CARGO) test --locked --test system -- groups::many groups::broker_crashes

# Run Apache Kafka's own tests, JOBS=n (6) classes at once; CLASS='Class Class.method' chooses tests, BROKER=path a program.
kafka-suite: $(if $(BROKER),,build) etcd
	@$(SETUP)/kafka-suite.sh
	@tests/kafka_suite/run.py --broker $(or $(BROKER),$(TARGET_DIR)/release/ketcd) --results $(TARGET_DIR)/kafka-suite \
		--jobs $(or $(JOBS),6) $(CLASS)

# Test Flink's exactly-once sink and Debezium with PostgreSQL, on three brokers with SASL that are killed in turn.
applications: build-needs etcd
	@for peer in kafka applications; do $(SETUP)/$$peer.sh || exit 1; done
	$(CARGO) test --locked --test manual -- applications::

# Test random faults in that cluster; KETCD_CHAOS_{KILLS,PARTITIONS,PAUSES,OUTAGES,STORE,FLIPS,DISKS,NAMES,RECORDS,BANK,MINUTES} set the amount, KETCD_SEED repeats a run.
chaos: build-needs etcd
	@$(SETUP)/python.sh
	@$(SETUP)/java.sh
	@$(SETUP)/go.sh
	@$(SETUP)/s3.sh
	@$(NEW_SEED); \
	KETCD_CHAOS_KILLS=$${KETCD_CHAOS_KILLS:-100} KETCD_CHAOS_PARTITIONS=$${KETCD_CHAOS_PARTITIONS:-40} \
	KETCD_CHAOS_PAUSES=$${KETCD_CHAOS_PAUSES:-30} KETCD_CHAOS_OUTAGES=$${KETCD_CHAOS_OUTAGES:-10} \
	KETCD_CHAOS_FLIPS=$${KETCD_CHAOS_FLIPS:-30} KETCD_CHAOS_DISKS=$${KETCD_CHAOS_DISKS:-10} \
	KETCD_CHAOS_NAMES=$${KETCD_CHAOS_NAMES:-5} KETCD_CHAOS_STORE=$${KETCD_CHAOS_STORE:-20} \
	KETCD_CHAOS_RECORDS=$${KETCD_CHAOS_RECORDS:-1000000} KETCD_CHAOS_BANK=$${KETCD_CHAOS_BANK:-1000000} \
	$(CARGO) test --release -p ketcd --test system -- --nocapture chaos

# Test every fault on every link, and print the clients' gaps (needs root); CELLS=text chooses, BROKER=kafka compares.
links: build-needs etcd
	@for peer in python java $(filter kafka,$(BROKER)); do $(SETUP)/$$peer.sh || exit 1; done
	@$(foreach name,CELLS JOBS BROKER SETTINGS TIMEOUTS FOR,KETCD_LINKS_$(name)='$($(name))') \
	$(CARGO) test --locked --test manual -- --nocapture links::

# Test 1,000,000 records in transactions with fewer random faults than `make chaos`, and no tiering; the same variables set the amounts.
bank:
	@KETCD_CHAOS_KILLS=$${KETCD_CHAOS_KILLS:-15} KETCD_CHAOS_PARTITIONS=$${KETCD_CHAOS_PARTITIONS:-10} \
	KETCD_CHAOS_PAUSES=$${KETCD_CHAOS_PAUSES:-8} KETCD_CHAOS_OUTAGES=$${KETCD_CHAOS_OUTAGES:-4} \
	KETCD_CHAOS_FLIPS=$${KETCD_CHAOS_FLIPS:-4} KETCD_CHAOS_DISKS=$${KETCD_CHAOS_DISKS:-2} KETCD_CHAOS_STORE=$${KETCD_CHAOS_STORE:-0} \
	KETCD_CHAOS_NAMES=$${KETCD_CHAOS_NAMES:-1} KETCD_CHAOS_RECORDS=$${KETCD_CHAOS_RECORDS:-100000} $(MAKE) chaos

# Test an operator who meets accidents and restores backups.
operators: build-needs etcd
	@for peer in s3 faketime; do $(SETUP)/$$peer.sh || exit 1; done
	$(CARGO) test --locked --test system -- operators::

# Test that the cluster tests detect brokers with one guard disabled.
seeded: build-needs etcd
	@for peer in s3 faketime; do $(SETUP)/$$peer.sh || exit 1; done
	$(CARGO) test --locked --features seeded-bugs --test system -- seeded

# Test with callgrind that a creation costs as much beside 20,000 topics as beside 2,000 (needs an idle machine).
instructions: build-needs
	@$(SETUP)/valgrind.sh
	$(CARGO) test --locked --test manual -- --nocapture instructions::

# --- Simulations

# Run the tests of the simulation itself, the histories of past faults, and a few random ones, with the program of `make test`.
simulation-smoke: build-needs
	@$(SETUP)/simulation.sh smoke

# Test that the simulation still finds the faults of 0.6.0 and 0.7.0, and that the release after each one has mended them.
simulation-proof: build-needs
	@$(SETUP)/simulation.sh proof

# Simulate transactions, with the variables of sim.
sim-transactions: build-needs
	@test=$${SEED:+one_seed_prints_its_trace}; KETCD_SIM_SEEDS=$${SEEDS:-100000} KETCD_SIM_FROM=$${FROM:-0} \
	KETCD_SIM_SEED=$$SEED KETCD_SIM_BUG=$$BUG $(CARGO) test --release -p ketcd-sim -- --nocapture transactions::seeds::$${test:-long::many_seeds}

# Simulate the leaders of a tiered partition and their bucket, with the variables of sim.
sim-tiering: build-needs
	@test=$${SEED:+one_seed_prints_its_trace}; KETCD_SIM_SEEDS=$${SEEDS:-100000} KETCD_SIM_FROM=$${FROM:-0} \
	KETCD_SIM_SEED=$$SEED KETCD_SIM_BUG=$$BUG $(CARGO) test --release -p ketcd-sim -- --nocapture tiering::$${test:-long::many_seeds}

# Measure how soon the simulation detects each seeded bug (BUG=.. for one).
sim-bugs: build-needs
	@KETCD_SIM_FROM=0 KETCD_SIM_BUG=$$BUG $(CARGO) test --release -p ketcd-sim -- --nocapture --test-threads=1 every_seeded_bug_is_found

# --- Other platforms and versions

# Test the manifests on a Kubernetes with three nodes on this machine: pods and nodes fail under load (needs root).
kubernetes: build etcd
	@for peer in python java go kafka kcat s3 deploy kubernetes; do $(SETUP)/$$peer.sh || exit 1; done
	$(CARGO) test --locked --no-run --test manual
	@tests/manual/kubernetes/run.sh

# Cross-compile for 64-bit Arm, and test the README's first commands and a kill and restart under emulation.
arm: build-needs
	@$(SETUP)/arm.sh
	CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc $(CARGO) build --release --locked --target aarch64-unknown-linux-gnu
	@tests/packaging/arm.sh "$(TARGET_DIR)/aarch64-unknown-linux-gnu/release/ketcd"

# Run `make test` with the code for macOS in the place of the calls of Linux, and then a broker and a cluster without /proc.
portable: build-needs
	@KETCD_TEST_FEATURES=portable $(MAKE) test
	unshare --map-root-user --mount sh -c 'mount -t tmpfs none /proc && mkdir /proc/self && ln -s "$$0" /proc/self/exe && tests/packaging/packages/try.sh "$$0"' \
		$(abspath $(TARGET_DIR)/debug/ketcd)

# Link the program for macOS on Arm. It is not run.
macos: build-needs
	@tests/packaging/macos/link.sh

# Test a rolling upgrade from the previous release and back, and an upgrade with a stop of all brokers from each earlier one; EARLIER=commit chooses releases.
upgrades: build-needs etcd
	@for peer in python java; do $(SETUP)/$$peer.sh || exit 1; done
	@EARLIER='$(EARLIER)' $(SETUP)/upgrades.sh

# Add a release (COMMIT=commit) to tests/integration/released: a data directory that it writes, its commands
# and answers, and its chart's values. The folder gets the commit's version as its name, or VERSION=name.
record-release: VERSION = $(shell git show $(COMMIT):Cargo.toml | sed -n 's/^version = "\(.*\)"/\1/p')
record-release: build-needs
	@$(SETUP)/earlier.sh $(COMMIT)
	@[ ! -e $(RELEASES)/$(VERSION) ] || [ "$$(git rev-parse $(COMMIT))" = "$$(git rev-parse $$(cat $(RELEASES)/$(VERSION)/commit))" ] || \
		{ echo "$(RELEASES)/$(VERSION) belongs to another commit: choose a name with VERSION="; exit 1; }
	KETCD_RECORD_RELEASE=$(VERSION) KETCD_EARLIER=$$($(SETUP)/earlier.sh $(COMMIT) --where) \
	$(CARGO) test --locked --test integration -- released::record::
	git rev-parse --short=8 $(COMMIT) >$(RELEASES)/$(VERSION)/commit
	git show $(COMMIT):deploy/helm/ketcd/values.yaml >$(RELEASES)/$(VERSION)/values.yaml

# Measure ketcd and Apache Kafka, each in MEMORY_MIB=n (256), with GIB=n (30) in $TMPDIR: write, read, kill, cold start, stop (needs root); BROKER=path chooses a program.
real-size: $(if $(BROKER),build-needs,dist)
	@$(SETUP)/kafka.sh
	KETCD_NO_SKIPS=1 KETCD_REAL_SIZE_GIB=$(or $(GIB),30) KETCD_REAL_SIZE_MEMORY_MIB=$(or $(MEMORY_MIB),256) \
	KETCD_BENCH_BROKER=$(abspath $(or $(BROKER),target/dist/ketcd)) \
	$(CARGO) test --locked --test manual -- --nocapture real_size::

# --- Set-up

# Install the clients and servers that the tests use.
peers:
	@for peer in kcat strace faketime python node browser java kafka apicurio go deploy s3; do $(SETUP)/$$peer.sh || exit 1; done

smoke-peers:
	@$(SETUP)/etcd.sh debian
	@for peer in python java go deploy s3; do $(SETUP)/$$peer.sh || exit 1; done

etcd:
	@[ ! -x $(SETUP)/etcd.sh ] || $(SETUP)/etcd.sh || echo "setup: tests that need a missing etcd version will be skipped"
