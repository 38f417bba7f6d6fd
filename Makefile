# `make verify` runs the same checks as CI and modifies nothing. `make help` lists the targets.

CARGO ?= cargo
TARGET_DIR = $(or $(CARGO_TARGET_DIR),target)
TIDEGATE = $(TARGET_DIR)/release/tidegate

# Sizes for `make soak`.
SEEDS ?= 1..200
SCENARIO_SEEDS ?= 20
RAFT_SEEDS ?= 10000
CLUSTER_SEEDS ?= 10000
LANE_SEEDS ?= 1000
RANDOM_OPERATIONS ?= 1000000
RANDOM_CLUSTER_OPERATIONS ?= 50000
OUTAGE_SEEDS ?= 200
COMBINATIONS ?= 2000
LIVE_COMBINATIONS ?= 100
FUZZ_MS ?= 60000
# Older nats-server releases to compare with the model.
RELEASES ?= 2.14.0 2.14.1 2.14.2 2.14.3 2.14.4 2.14.5 2.14.6 2.15.0 2.15.3

# Runs of each fault workload in `make soak-live`.
REPEATS ?= 20
FAULT_FILES = $(sort $(wildcard workloads/*-gap-*.toml))

.PHONY: help verify fmt-check lint lint-shims test doc fix bench release dist check-install soak soak-clients soak-timing soak-live tables live-tables deny audit

help: ## List the targets
	@grep -E '^[a-z-]+:.*##' Makefile | sed 's/:.*##/	/'

verify: fmt-check lint lint-shims test doc ## Format, lints, tests (dependency rules included), documentation

fmt-check:
	$(CARGO) fmt --all --check

lint:
	$(CARGO) clippy --locked --all-targets -- -D warnings

lint-shims: ## Format, lints and types of the Node.js, Python and Go shims, and of the chart script
	.ci/shims

test: ## All tests
	$(CARGO) test --locked

doc:
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --no-deps

fix: ## Format the code and regenerate the schemas and THIRD-PARTY.md
	$(CARGO) fmt --all
	$(CARGO) xtask generate

bench: ## Run every benchmark, and list those that miss a target
	$(CARGO) bench --locked --no-fail-fast --bench '*'

release:
	$(CARGO) build --locked --release --bin tidegate

dist: NAME = $(shell $(TIDEGATE) --version | tr ' ' -)-$(shell rustc --print host-tuple)
dist: STAGE = $(TARGET_DIR)/dist/$(NAME)
dist: release ## Archive the binary, completions, man pages and licences in target/dist
	rm -rf "$(STAGE)"
	mkdir -p "$(STAGE)/completions" "$(STAGE)/man"
	cp -R $(TIDEGATE) docs README.md CHANGELOG.md LICENSE NOTICE THIRD-PARTY.md \
	  crates/report/assets/Roboto-LICENSE.txt "$(STAGE)"
	$(TIDEGATE) completions bash > "$(STAGE)/completions/tidegate.bash"
	$(TIDEGATE) completions fish > "$(STAGE)/completions/tidegate.fish"
	$(TIDEGATE) completions zsh > "$(STAGE)/completions/_tidegate"
	$(TIDEGATE) man "$(STAGE)/man"
	tar -czf "$(STAGE).tar.gz" -C "$(TARGET_DIR)/dist" "$(NAME)"

check-install: ## Check that the tokio patch resolves with -p, without Cargo.lock and in cargo install
	$(CARGO) build --locked -p tidegate
	copy=$$(mktemp -d) && trap 'rm -rf "$$copy"' EXIT && \
	  git ls-files ':!Cargo.lock' | tar -cf - -T - | tar -xf - -C "$$copy" && \
	  cd "$$copy" && $(CARGO) check -p tidegate
	$(CARGO) install --locked --debug --force --path . --root $(TARGET_DIR)/installed
	$(TARGET_DIR)/installed/bin/tidegate --version

soak: release soak-timing soak-clients ## Run the randomised tests and fuzz targets at length
	$(TIDEGATE) sim sims/nats/*.toml --seeds $(SEEDS)
	TIDEGATE_RAFT_SEEDS=$(RAFT_SEEDS) TIDEGATE_CLUSTER_SEEDS=$(CLUSTER_SEEDS) \
	  TIDEGATE_SCENARIO_SEEDS=$(SCENARIO_SEEDS) TIDEGATE_LANE_SEEDS=$(LANE_SEEDS) \
	  TIDEGATE_TURMOIL_STEPS=1000000000 $(CARGO) test --locked --release --test sim --test wire
	$(CARGO) test --locked --release --test sim hunt:: -- --ignored --nocapture
	TIDEGATE_OUTAGE_SEEDS=$(OUTAGE_SEEDS) $(CARGO) test --locked --release --test cli random_faults_never_hang
	TIDEGATE_COMBINATIONS=$(COMBINATIONS) TIDEGATE_LIVE_COMBINATIONS=$(LIVE_COMBINATIONS) \
	  $(CARGO) test --locked --release --test cli combinations::
	$(CARGO) test --locked --release --test cli released_api:: -- --ignored
	TIDEGATE_RANDOM_OPERATIONS=$(RANDOM_OPERATIONS) TIDEGATE_RANDOM_CLUSTER_OPERATIONS=$(RANDOM_CLUSTER_OPERATIONS) \
	  $(CARGO) test --locked --release --test live random::
	for version in $(RELEASES); do for replicas in 1 3; do \
	  $(TIDEGATE) conform --random $(RANDOM_CLUSTER_OPERATIONS) --replicas $$replicas \
	    --against local --server-version $$version || exit 1; \
	done; done
	BOLERO_RANDOM_TEST_TIME_MS=$(FUZZ_MS) BOLERO_RANDOM_ITERATIONS=1000000000 \
	  $(CARGO) test --locked --release --test fuzz

soak-clients: ## Compare the client profiles with the real packages; needs Go, Node.js and python3.13
	$(CARGO) test --locked --test cli profiles:: -- --ignored

NEWEST_ASYNC_NATS = 0.53
EXAMPLE_TEST = $(CARGO) test --target-dir $(abspath $(TARGET_DIR))/example

.PHONY: soak-example
soak: soak-example
soak-example: ## Test examples/own-publisher outside the workspace, with two async-nats versions and without the tokio patch
	cp Cargo.lock examples/own-publisher
	cd examples/own-publisher && $(EXAMPLE_TEST)
	copy=$$(mktemp -d) && trap 'rm -rf "$$copy"' EXIT && cp -R Cargo.lock examples/own-publisher/src "$$copy" && \
	  sed 's|=0.48.0|$(NEWEST_ASYNC_NATS)|; s|"\.\./\.\.|"$(CURDIR)|' examples/own-publisher/Cargo.toml > "$$copy/Cargo.toml" && \
	  cd "$$copy" && $(EXAMPLE_TEST)
	copy=$$(mktemp -d) && trap 'rm -rf "$$copy"' EXIT && cp -R Cargo.lock examples/own-publisher/src "$$copy" && \
	  sed '/^\[patch/,$$d; s|"\.\./\.\.|"$(CURDIR)|' examples/own-publisher/Cargo.toml > "$$copy/Cargo.toml" && \
	  cd "$$copy" && $(EXAMPLE_TEST) 2>&1 | grep "built without tidegate's tokio patch"

.PHONY: study
study: release ## Repeat the study in results/standard-suite.md
	$(TIDEGATE) tune --suite standard
	$(TIDEGATE) tune --suite standard-holdout --vary policy.ack_delay=200us,1ms
	for vary in publishers=1,4,16,64,256 size=128..32KiB:x4 rtt=200us,2ms,10ms,30ms replicas=1,3; do \
	  out=$$(mktemp -d) && $(TARGET_DIR)/release/tidegate capacity --publishers 16 --replicas 3 --slo 'p99<100ms' \
	    --duration 2s --set warm_up=400ms --vary $$vary --out $$out && \
	  cp $$out/capacity-capacity.svg results/capacity/$${vary%%=*}.svg && \
	  cp $$out/capacity.csv results/capacity/$${vary%%=*}.csv && rm -r $$out || exit; \
	done

.PHONY: images
images: release ## Redraw the pictures of the README and the guides
	out=$$(mktemp -d) && trap 'rm -rf "$$out"' EXIT && \
	  $(TIDEGATE) tune --publishers 4 --rate 20k --rtt 2ms --out $$out && \
	  $(TIDEGATE) plan --rate 20k --publishers 20 --size 600 --replicas 3 --zones 3 --max-age 24h --slo 'p99<100ms' --out $$out && \
	  $(TIDEGATE) capacity --nodes 3 --cores 4 --disk gp3 --replicas 3 --publishers 20 --size 8KiB --slo 'p99<100ms' --out $$out && \
	  $(TIDEGATE) sim example:rust-window-of-one --out $$out && \
	  cp $$out/tune-latency-map.svg docs/images/tune.svg && \
	  cp $$out/plan-latency.svg docs/images/plan.svg && \
	  cp $$out/capacity-latency.svg docs/images/capacity.svg && \
	  grep -zoP '(?s)<svg .*?</svg>\n' $$out/report.html | tr -d '\0' | sed '1s/style="/&background:white;/' > docs/images/stall.svg

.PHONY: soak-pulsar
soak: soak-pulsar
soak-pulsar: release ## Hunt the amended PIP-493 design, and run the larger exhaustive searches
	$(TIDEGATE) hunt sims/pulsar/open-amended.toml --seeds 1..200000
	$(TIDEGATE) sim sims/pulsar/pip-493.toml --exhaustive --set 'messages.*.fails=1'
	$(TIDEGATE) sim sims/nats/exhaustive.toml --exhaustive

soak-timing: ## Also assert on wall time and CPU share; needs an idle machine
	TIDEGATE_TIMING_CHECKS=1 $(CARGO) test --locked --release --test cli --test live -- --test-threads 1

soak-live: release ## Run each fault workload REPEATS times on three local servers
	$(TIDEGATE) live \
	  $(foreach file,$(FAULT_FILES),$(foreach repeat,$(shell seq $(REPEATS)),$(file))) \
	  --local 3 --out results/soak-live

live-tables: ## Measure workloads/ on local servers and write results/live-figures.md (90 minutes)
	$(CARGO) run --locked --release --example xtask -- live-figures

tables: ## Regenerate results/leader-changes.md
	$(CARGO) xtask leader-changes

deny: ## Check the dependency rules with cargo-deny (cargo install cargo-deny --locked)
	cargo-deny --locked check bans licenses sources

audit: ## Check for security advisories (downloads the database)
	cargo-deny --locked check advisories
