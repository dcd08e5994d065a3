# `make` lists the targets. Everything is built or installed under target/.

MAKEFLAGS += --no-print-directory
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.DEFAULT_GOAL := help
.PHONY: help demo playground drill cluster check test test-extended test-release static-packages e2e lint advisories bench storm fuzz release image clean

# How long `make storm` and `make fuzz` run.
MINUTES ?= 60

help: ## list the targets
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/make \1\t\2/p' Makefile | expand -t 20

demo: ## run an unattended demo on real components: a login, a stolen token, lend and a revocation
playground: ## start the demo's components for interactive use, until Ctrl-C
drill: ## run an unattended break-glass drill against a real API server while the identity provider is down
cluster: ## run Gatepass on a single-node Kubernetes cluster for interactive use, until Ctrl-C (needs root)

# $(call prepare,LEVEL,CARGO TARGETS): runs tests/setup while cargo builds. Debug builds take half the time.
define prepare
@tests/setup $1 & setup=$$!
cargo build --locked --workspace --bin gatepass-issuer --bin kubectl-gatepass $2
wait $$setup
endef
incomplete := || echo "Setup is incomplete. Tests that need the missing components will fail." >&2

demo playground drill: level := demo
demo playground drill cluster:
	$(call prepare,$(level),--bin $@)
	exec target/debug/$@

check: ## formatting, clippy and unit tests; needs only Rust
	tests/scripts/check

test: ## unit tests, and the end-to-end tests that need only a control plane, an identity provider and a keyring
	$(call prepare,test,--tests --exclude fuzz) $(incomplete)
	tests/run standard

test-extended: ## all other tests: a node, Helm, Chromium, signers, client libraries, Windows, fuzzing (needs root)
	$(call prepare,,--test main) $(incomplete)
	$(MAKE) static-packages $(incomplete)
	tests/run extended

test-release: $(if $(RELEASE),,static-packages) ## install the packages in RELEASE=DIRECTORY, or unoptimized ones, on three Linux systems (needs root)
	$(call prepare,release,--test main)
	GATEPASS_RELEASE=$(RELEASE) tests/run deploy::userlands::

static-packages:
	tests/scripts/static-packages

e2e: ## selected end-to-end tests, as in T=gateway::. Extended-tier tests need tests/setup first
	$(if $(T),,$(error Name the tests, as in: make e2e T=gateway::))
	$(call prepare,test,--test main)
	tests/run $(T)

lint: ## formatting, clippy, documentation, scripts, workflows, the chart, licences and bans
	tests/scripts/lint

advisories: ## check dependencies for known vulnerabilities; fails if the advisory database is unreachable
	tests/scripts/advisories

bench: release ## run the benchmarks and compare them with their baselines
	tests/scripts/bench

storm: release ## inject faults on a Kubernetes node under simulated user and attacker traffic: MINUTES=60 (needs root)
	tests/setup
	cargo build --locked --workspace --bin storm
	GATEPASS_BIN=$(CURDIR)/target/dist target/debug/storm $(MINUTES)

fuzz: ## fuzz each parser of untrusted input in turn: MINUTES=60 per target
	tests/fuzz/run $$((60 * $(MINUTES)))

release: ## build both static release binaries into target/dist
	deploy/release/build

image: release ## build the issuer's container image with podman, buildah or docker: IMAGE=name:tag
	deploy/release/image

clean: ## remove target/, including the Kubernetes build of the extended tier
	rm -rf target
