# `make` lists the targets. Everything is built or installed under target/.
# Keep each recipe a list of simple commands: macOS has Make 3.81, which ignores .ONESHELL.

MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := help
.PHONY: help prerequisites build-tests demo playground drill cluster check generate test test-remaining test-chart test-extended test-release static-packages e2e lint advisories bench storm fuzz release image clean

export CARGO_TARGET_DIR := $(CURDIR)/target
# Debug builds take half the time.
build := cargo build --locked --workspace --bin gatepass-issuer --bin kubectl-gatepass
# How long `make storm` and `make fuzz` run.
MINUTES ?= 60
# The groups that `make test-extended` runs.
G := node tools platforms release

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "make %-15s%s\n", $$1, $$2 }' Makefile

prerequisites:
	@tests/install/prerequisites

demo: ## run an unattended demo on real components: a login, a stolen token, lend and a revocation
playground: ## start the demo's components for interactive use, until Ctrl-C
drill: ## run an unattended break-glass drill against a real API server while the identity provider is down
cluster: ## run Gatepass on a single-node Kubernetes cluster for interactive use, until Ctrl-C (needs root)

demo playground drill: level := demo
cluster: level := node
demo playground drill cluster: prerequisites
	tests/setup $(level)
	$(build) --bin $@
	target/debug/$@

check: ## formatting, clippy and unit tests; needs only Rust
	tests/scripts/check

# The pages are generated from the schema, so it comes first.
generate: ## rewrite the generated schemas and reference pages
	REWRITE_GENERATED=1 cargo test --locked --quiet --lib shipped_schema_matches_types
	REWRITE_GENERATED=1 cargo test --locked --quiet --test reference

build-tests:
	$(build) --test main
	cargo test --locked --tests --no-run

test: prerequisites ## unit tests, and the main end-to-end tests
	tests/setup demo
	@$(MAKE) build-tests
	tests/run smoke

e2e: prerequisites ## the whole standard tier, or selected end-to-end tests, as in T=gateway::
	tests/setup e2e
	$(if $(T),$(build) --test main,@$(MAKE) build-tests)
	tests/run $(or $(T),standard)

# For .ci/run: the part of the standard tier that `make test` leaves out.
test-remaining:
	@$(MAKE) e2e T=remaining

test-chart: ## the tests of the chart's rendering, with Helm 3 and 4
	@$(MAKE) test-extended G=chart

test-extended: prerequisites ## the groups node, tools, platforms and release, or one of them, as in G=node (needs root)
	tests/setup $(G)
	$(build) --test main
	status=0; for group in $(G); do GATEPASS_NO_SKIP=1 tests/run --group $$group || status=1; done; exit $$status

test-release: prerequisites $(if $(RELEASE),,static-packages) ## install the packages in RELEASE=DIRECTORY, or unoptimized ones, on three Linux systems (needs root)
	tests/setup userlands
	$(build) --test main
	GATEPASS_NO_SKIP=1 GATEPASS_RELEASE="$(RELEASE)" tests/run deploy::userlands::

static-packages:
	tests/scripts/static-packages

lint: ## formatting, clippy, scripts, workflows, the chart, licences and bans
	tests/scripts/lint

advisories: ## check dependencies for known vulnerabilities; fails if the advisory database is unreachable
	tests/scripts/advisories

bench: release ## run the benchmarks and compare them with their baselines
	tests/scripts/bench

# Uses debug builds, because the fake clock has no effect on the static release binaries.
storm: prerequisites ## inject faults on a Kubernetes node under simulated user and attacker traffic: MINUTES=60 (needs root)
	tests/setup node
	$(build) --bin storm
	KUBEBUILDER_ASSETS="$(CURDIR)/target/kubernetes/1.37" target/debug/storm $(MINUTES)

fuzz: ## fuzz each parser of untrusted input in turn: MINUTES=60 per target
	tests/fuzz/run $$((60 * $(MINUTES)))

release: ## build both static release binaries into target/dist
	deploy/release/build

image: ## build the issuer's container image with podman, buildah or docker: IMAGE=name:tag PLATFORM=linux/amd64
	deploy/release/image

clean: ## remove target/, including the Kubernetes build of the extended tier
	rm -rf target
