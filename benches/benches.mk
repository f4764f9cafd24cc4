# The targets that measure. The Makefile includes this file, and docs/measurements.md has the results.

.PHONY: measurements bench-failover bench-peers bench-topics bench-tiered bench-mirror bench-instructions

# Take all figures of docs/measurements.md, with the program of `make run` (45 minutes of an idle machine).
measurements: build-needs etcd
	@for peer in python java kafka; do $(SETUP)/$$peer.sh || exit 1; done
	$(CARGO) bench --locked -p ketcd --no-run --bench peers --bench failover --bench topics
	$(CARGO) bench --locked -p ketcd --bench peers -- application-3 application-100 application-java-3 \
		large read latency durable tls replicated
	$(CARGO) bench --locked -p ketcd --bench failover -- nothing kill stop pause etcd librdkafka java
	$(CARGO) bench --locked -p ketcd --bench topics -- ketcd:100000 ketcd:100000 ketcd:100000

# Measure the gap between acknowledgements at a fault, and the cost of many partitions (three brokers).
bench-failover: build-needs etcd
	$(CARGO) bench --locked -p ketcd --bench failover

# Measure ketcd and Apache Kafka in turns, and the costs of the machine itself (an hour for each of three rounds); RUNS="application- large" chooses.
bench-peers: dist etcd
	@for peer in python kafka; do $(SETUP)/$$peer.sh || exit 1; done
	KETCD_BENCH_BROKER=$(CURDIR)/target/dist/ketcd $(CARGO) bench --locked -p ketcd --bench peers -- $(RUNS)

# Measure three brokers with many topics, and Apache Kafka (30 minutes); RUNS="ketcd:100000 kafka:1000" chooses.
bench-topics: build-needs etcd
	@$(SETUP)/kafka.sh
	$(CARGO) bench --locked -p ketcd --bench topics -- $(RUNS)

# Measure tiered storage, beside Apache Kafka (25 GB of disk); RUNS="read replica scale=0.1 rounds=1 kafka=0" chooses.
bench-tiered: dist
	@for peer in kafka s3; do $(SETUP)/$$peer.sh || exit 1; done
	KETCD_BENCH_BROKER=$(CURDIR)/target/dist/ketcd $(CARGO) bench --locked -p ketcd --bench tiered -- $(RUNS)

# Measure `ketcd mirror run` beside MirrorMaker 2 (disk: ten times the backlog); GB=0.1 is a smaller backlog, ROUNDS=1 is quicker, and
# BROKER=PATH chooses a build. The benchmark itself only fills and watches brokers, so it is built like a test, without optimisation.
bench-mirror: build-needs $(if $(BROKER),,dist)
	@$(SETUP)/kafka.sh
	KETCD_BENCH_BROKER=$(abspath $(or $(BROKER),target/dist/ketcd)) KETCD_BENCH_ROUNDS=$(or $(ROUNDS),3) \
		$(CARGO) test --locked --bench mirror -- $(GB)

# Count the broker's instructions, allocations and system calls for a request with callgrind.
bench-instructions: build-needs
	@$(SETUP)/valgrind.sh
	benches/instructions.sh
