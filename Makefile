# `make help` lists the targets. Everything runs from .venv; only Debian packages are installed outside it.
# macOS has GNU make 3.81.
SHELL := /bin/bash
.DEFAULT_GOAL := help

# Debian keeps nft and others out of a user's PATH.
export PATH := $(PATH):/usr/sbin:/sbin
# With more workers than cores, labs miss their deadlines.
WORKERS ?= 2
BIN := .venv/bin
SOURCES := $(wildcard libs/*/src services/*/src) proto/src cli/src lab/src
PIP_COMPILE := ../$(BIN)/pip-compile --quiet --upgrade --generate-hashes --no-emit-index-url --no-emit-trusted-host \
	--no-emit-find-links --strip-extras --allow-unsafe --no-header
RETURN_FILES := . scripts/engine.sh && return_files
PYTEST := $(BIN)/python -m pytest
# Stored byte code halves the time that each worker needs to collect the tests.
TIER = PYTHONDONTWRITEBYTECODE= $(PYTEST) -n $(WORKERS) --dist loadgroup --no-loadscope-reorder --tier
# COMPILED=1: the simulations with compiled cores, the same results in less time. The first run compiles for a few minutes.
compiled = scripts/install-debian-packages cores && $(BIN)/python scripts/compile-cores $(1) && cd build/compiled/$(1) && $(abspath $(BIN))/python
SIM_PYTHON = $(if $(COMPILED),$(call compiled,gossip),$(BIN)/python)

# One cluster lives through all of it, so the order is given.
SUITES := policy_files coordination install policies services flushes multicast laptop page account crash_loops rollouts disruption api_server nodes uninstall registry upgrade variants encryption
E2E = $(SUITES:%=tests/k8s/suite/%.py)
WITH_SITES = $(filter %/sites.py,$(E2E))

# The tools of `make docs` have a folder of their own, so that no other target installs them.
DOCS_TOOLS := .cache/docs-$(firstword $(shell cksum < requirements/docs.txt))

# The libraries of the page of `weave web`. The lock file pins their versions and hashes.
FRONT_END := cli/src/weave_cli/web/static/lit-html.js

.PHONY: help setup root system loops build demo-here test-here kind kind-down test-kind test-visitor front-end recording lock proto proto-check lint format test test-system test-cni-kit test-feature test-upgrade test-disturbances test-first-contacts test-workloads test-workloads-debian-kernel test-nightly test-arm64 check demo soak soak-wireguard bench bench-web bench-mesh bench-scale bench-tools bench-pods bench-policy bench-encryption bench-sleeve bench-sites sim sim-paths sim-pods sim-scale sim-ipam model chart chart-test test-debian-kernel test-wireguard test-cgroup-v2 test-debian-cluster test-debian-sites compare-fast-path docs images version release publish e2e e2e-migration e2e-egress e2e-record e2e-kubeadm conformance-policy clean

DAILY := setup check test lint format demo kind test-feature e2e chart docs
DESCRIBED = sed -n 's/^\([a-z0-9-]*\):.*\#\# /  \1\t/p' $(MAKEFILE_LIST) | expand -t 23

help: ## List the targets
	@echo 'Daily:'
	@for target in $(DAILY); do $(DESCRIBED) | grep "^  $$target "; done
	@printf '\nOthers:\n'
	@$(DESCRIBED) | grep -v $(foreach target,$(DAILY),-e '^  $(target) ') | sort

setup: ## Install what is missing: the locked tools, our packages
	@scripts/install-debian-packages python git
	@scripts/make-venv dev own
	@mkdir -p build
	@$(RETURN_FILES)

root:
	@[ "$$(id -u)" -eq 0 ] || { echo '`make $(MAKECMDGOALS)` creates network namespaces; run it with sudo.' >&2; exit 1; }

system: root ## Install the programs that labs and benchmarks run beside our services
	@scripts/install-debian-packages system

# Services run as separate users, which cannot write byte code next to the sources.
loops: setup
	@scripts/install-debian-packages loops
	@$(MAKE) --silent -C services/cni-shim/exec
	@$(MAKE) --silent -C services/sleeve/packets
	@$(MAKE) --silent -C services/gossip/copier
	@$(BIN)/python -m compileall -q $(SOURCES)

build: loops ## Compile the CNI executable, the fast path, the loops of sleeve and gossip, and our packages to byte code
	@scripts/install-debian-packages fast-path
	@$(MAKE) --silent -C services/router/bpf
	@$(RETURN_FILES)

front-end: $(FRONT_END) ## Install the libraries of the page of `weave web`, with npm

$(FRONT_END): cli/front-end/npm-shrinkwrap.json
	scripts/install-debian-packages front-end
	rm -rf build/front-end
	mkdir -p build
	cp -r cli/front-end build/front-end
	npm --prefix build/front-end ci --silent --ignore-scripts --no-audit --no-fund
	cp build/front-end/node_modules/@dagrejs/dagre/LICENSE $(@D)/dagre.LICENSE
	cp build/front-end/node_modules/@dagrejs/dagre/dist/dagre.esm.js $(@D)/dagre.js
	cp build/front-end/node_modules/lit-html/LICENSE $(basename $@).LICENSE
	cp build/front-end/node_modules/lit-html/lit-html.js $@
	@touch $@
	@$(RETURN_FILES)

recording: system build front-end ## Record the page of `weave web` for docs/observe.md, while a node is cut off and comes back; needs root
	scripts/install-debian-packages browser
	$(PYTEST) -n0 tests/lab/diagnosis/test_web.py
	cp build/screenshots/page-*.png docs/pictures

lock: setup ## Pin the newest versions that requirements/*.in allow, with hashes
	cd requirements && $(PIP_COMPILE) --output-file dev.txt dev.in
	cd requirements && $(PIP_COMPILE) --constraint dev.txt --output-file runtime.txt runtime.in
	cd requirements && $(PIP_COMPILE) --constraint dev.txt --output-file build.txt build.in
	cd requirements && $(PIP_COMPILE) --constraint dev.txt --output-file docs.txt docs.in

proto: setup ## Regenerate the code below proto/src
	$(BIN)/python scripts/generate-protos

proto-check: setup ## Fail if proto/src differs from the code that proto/weave gives
	$(BIN)/python scripts/generate-protos --check

lint: setup ## Style, format, types, import rules, and changes that break gRPC clients
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	for system in darwin win32; do \
		$(BIN)/mypy --config-file cli/mypy-plugin.ini --platform $$system --cache-dir .mypy_cache/$$system || exit 1; \
	done
	$(BIN)/lint-imports --no-logo
	$(BIN)/python -m scripts.compatibility

format: setup ## Format the code and fix what can be fixed
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

test: ## The quick tests of all packages and, as root, one lab; in a container if this machine lacks something; ARGS=services/ipam
	@scripts/here-or-in-container test

test-here: loops
	$(TIER) quick --own-network $(ARGS)

test-system: system build front-end ## Tests of the kernel, labs, simulations, the CNI kit and the slow tests of packages; needs root and Go
	scripts/install-debian-packages browser visitor workloads $(if $(findstring --each-push,$(ARGS)),,loads multicast)
	$(TIER) system $(ARGS)

test-feature: setup ## All tiers of one feature: NAME=egress; needs root, Go and micromamba
	@$(BIN)/python -m tests.features '$(NAME)' --list >/dev/null
	@$(MAKE) --no-print-directory system build front-end
	scripts/install-debian-packages browser visitor workloads loads multicast resolvers model
	export KUBE_BIN_DIR=$${KUBE_BIN_DIR:-$$(scripts/download-kubernetes)} MAKEFLAGS= ARGS= && \
		$(BIN)/python -m tests.features '$(NAME)' -n $(WORKERS) --dist loadgroup $(ARGS)

test-upgrade: system build ## Upgrade a running lab from the last release, or from FROM=COMMIT, and go back; needs root; NIGHTLY=1 adds plain hosts, the path over TCP, `direct` and a large cluster
	$(if $(FROM),UPGRADE_FROM=$(FROM)) $(PYTEST) -n $(WORKERS) --dist loadgroup -rfEP $(if $(NIGHTLY),,-m 'not nightly') tests/upgrade $(ARGS)

test-disturbances: system build ## Seeded pairs of disturbances of a host, against all promises; needs root; SEED=1 PAIRS=200 VARIANT=plain|encryption|fast-path; CASES='ufw no-npc+nftables' runs these instead
	TABLE_SEED=$(or $(SEED),1) TABLE_PAIRS=$(if $(CASES),0,$(or $(PAIRS),200)) TABLE_VARIANT=$(VARIANT) TABLE_CASES='$(CASES)' \
		$(PYTEST) -v -n $(WORKERS) --dist loadgroup --tb=short tests/disturbances/test_table.py $(ARGS)

test-cni-kit: system build ## After a change of tests/contract/cni: run it on the reference plugins, and record its digest; needs root
	$(PYTEST) tests/contract/cni --cni-plugin=bridge --cni-plugin=ptp -m kernel
	$(BIN)/python tests/contract/test_cni_kit.py >tests/contract/cni/checked.sha256

test-first-contacts: system build ## Install on nodes that have another network, its leftovers, routes or closed ports; needs root; ARGS='-k k3s'
	$(PYTEST) -v -n $(WORKERS) --dist loadgroup --tb=short tests/first_contacts $(ARGS)

test-workloads: system build ## Run ordinary workloads on the reference bridge, on weave-net and on its fast path; needs root; ARGS='-k stun'
	scripts/install-debian-packages workloads
	$(PYTEST) -v -n $(WORKERS) --dist loadgroup --tb=short tests/workloads $(ARGS)

test-workloads-debian-kernel: system build ## The same on hosts with a bond or a VLAN, in a virtual machine; needs root
	scripts/install-debian-packages workloads machine
	scripts/run-on-debian-kernel -i -t 5400 env LAB_SLOWNESS=10 \
		$(PYTEST) -v -p no:cacheprovider --color=no --tb=short tests/workloads/on_debian_kernel.py "$(ARGS)"

test-nightly: system build ## Virtual machines, long simulations, the model, upgrades, full conformance: hours; PARTS='model simulations'
	.ci/nightly $(PARTS)

test-arm64: root setup ## Two nodes with policies, from the arm64 image in QEMU; needs root and Go
	tests/arm64/run

check: lint test ## All checks that must pass before a review

demo: ## Bring up a cluster in network namespaces and send packets through it; without root, in a container
	@scripts/here-or-in-container demo

demo-here:
	@scripts/make-venv runtime build own
	@$(BIN)/python -m compileall -q $(SOURCES)
	@$(BIN)/python -m weave_router.kernel_check
	$(BIN)/python -m weave_lab demo

kind: ## A Kubernetes of three nodes with weave-net and an example; needs Docker, kind, kubectl and Helm
	@scripts/kind

kind-down: ## Remove the cluster of `make kind`
	@scripts/kind down

test-kind: root setup ## Run `make kind` with real kind, as a user of Docker; needs root, Go and micromamba
	scripts/install-debian-packages visitor cluster
	$(IMAGES_IF_MISSING)
	KUBE_BIN_DIR=$${KUBE_BIN_DIR:-$$(scripts/download-kubernetes)} $(PYTEST) -n0 -s -v tests/kind/cluster.py tests/kind/beside_kindnet.py $(ARGS)

test-visitor: root setup ## Run the README's commands on bare Debian 12 and 13, and as a user of Docker or podman; needs root and Go
	scripts/install-debian-packages visitor
	$(PYTEST) -n0 -s -v tests/visitor/first_commands.py $(ARGS)

bench: system build ## Compare ADD, DEL, throughput and memory with other plugins; ARGS=--check fails below the regression floors, ARGS='--peers DIR' compares with Calico and kube-router
	scripts/install-debian-packages $(if $(filter --peers%,$(ARGS)),peers,loads)
	$(BIN)/python -m bench $(ARGS)

soak: system build ## Churn of pods, policies and nodes with random kills, as root, with micromamba; MINUTES=60 ARGS='--seed 1 --pod-source mesh --encryption'
	$(BIN)/python -m tests.soak --minutes $(or $(MINUTES),60) $(ARGS)

soak-wireguard: system build ## A short encrypted soak run with the WireGuard of Debian's kernel, in a virtual machine; needs what soak needs
	scripts/install-debian-packages machine
	$(BIN)/python -m tests.outside.coredns
	@# In real time, the idle services of three nodes alone would use up the emulated processor.
	scripts/run-on-debian-kernel -i -t 5400 env LAB_SLOWNESS=10 XDG_CACHE_HOME=$(or $(XDG_CACHE_HOME),$(HOME)/.cache) \
		$(BIN)/python -m tests.soak --encryption kernel --short $(ARGS)

bench-web: setup front-end ## Measure the first picture of `weave web`, and its memory after an hour, with simulated nodes; needs Chromium
	scripts/install-debian-packages browser
	$(BIN)/python -m bench.web $(ARGS)

bench-mesh: setup ## 25 real gossip processes find each other and idle, with and without a secret; ARGS='--peers 25 --idle 30'
	$(BIN)/python -m bench.mesh $(ARGS)
	$(BIN)/python -m bench.mesh --secret $(ARGS)

sim: setup ## Simulate faults in meshes of 50 peers: SEED=1234 SEEDS=50 runs the seeds 1234 to 1283
	$(SIM_PYTHON) -m tests.sim --seed $(or $(SEED),1234) --seeds $(or $(SEEDS),50) --workers $(WORKERS) $(ARGS)

sim-paths: setup ## Simulate the paths of small clusters with firewalls, NAT, restarts and encryption: SEED=1 SEEDS=50
	$(BIN)/python -m tests.sim_paths --seed $(or $(SEED),1) --seeds $(or $(SEEDS),50)

sim-pods: setup ## Simulate which pods policies know, with restarts, partitions and lagging caches: SEED=1 SEEDS=50
	$(BIN)/python -m tests.sim_pods --seed $(or $(SEED),1) --seeds $(or $(SEEDS),50) --workers $(WORKERS)

sim-scale: setup ## Measure meshes of 1,000 peers: SEED=1234 SEEDS=3; COMPILED=1 is faster
	$(SIM_PYTHON) -m tests.sim.scale --seed $(or $(SEED),1234) --seeds $(or $(SEEDS),3) --workers $(WORKERS) $(ARGS)

bench-scale: system build ## One real agent among 50, 500 and 5,000 simulated nodes; needs root, and Go or KUBE_BIN_DIR; ARGS='50 500'
	scripts/install-debian-packages cluster
	$(BIN)/python -m bench.scale $(ARGS)

bench-tools: setup ## Time `kubectl weave` with 3, 50 and 500 simulated nodes; needs Go or KUBE_BIN_DIR; ARGS='--other PYTHON' compares with another build
	scripts/install-debian-packages cluster
	$(BIN)/python -m bench.tools $(ARGS)

bench-pods: system build ## Measure the cost of a changed pod for a node and the API server, with each networkPolicy.podSource
	$(BIN)/python -m bench.pod_sources $(ARGS)

bench-policy: system build ## Measure the cost of network policies: 10 minutes, as root; ARGS='events packets' measures only these
	$(BIN)/python -m bench.policy $(ARGS)

bench-encryption: system build ## Measure encryption, partly on Debian's kernel in a virtual machine; needs root and Go. ROWS='switch leaks rotation ports restart sleeve kernel-switch kernel-leaks throughput peers' selects rows, and ROWS=tcp only the path over TCP
	scripts/install-debian-packages machine
	@# A failed measurement does not stop the other rows.
	status=0; for rows in $(or $(ROWS),switch leaks rotation ports restart sleeve kernel-switch kernel-leaks throughput peers); do \
		case $$rows in \
		switch | leaks | rotation) $(BIN)/python -m bench.encrypted_cluster $$rows $(filter --check,$(ARGS)) ;; \
		ports) $(BIN)/python -m bench.blocked_ports $(ARGS) ;; \
		restart) $(BIN)/python -m bench.tcp_path_restart $(ARGS) ;; \
		sleeve) $(BIN)/python -m bench.sleeve $(ARGS) ;; \
		tcp) $(BIN)/python -m bench.sleeve --tcp $(ARGS) ;; \
		peers) $(BIN)/python -m bench.many_peers $(if $(BACKPORTS),-b) ;; \
		kernel-switch) scripts/run-on-debian-kernel -i $(if $(BACKPORTS),-b) $(BIN)/python -m bench.encryption $$rows $(filter --check,$(ARGS)) ;; \
		*) scripts/run-on-debian-kernel $(if $(BACKPORTS),-b) $(BIN)/python -m bench.encryption $$rows $(ARGS) ;; \
		esac || status=1; \
	done; exit $$status

bench-sleeve: system build ## Compare encryption in user space with VXLAN and wireguard-go; needs root, Go and the command wg; ARGS=...
	$(BIN)/python -m bench.sleeve $(ARGS)

bench-sites: system build ## Measure the pauses at a new public address and a dead relay, and the rate through a relay; needs root; ARGS='--parts relay --rounds 9'
	$(BIN)/python -m bench.sites $(ARGS)

chart: setup ## Write what follows from options and chart: lists of variables, the table of values, the plain manifest
	$(BIN)/python -m scripts.options
	$(BIN)/python scripts/render-chart

chart-test: setup ## Tests of the chart; builds Helm once, which takes minutes (or KUBE_BIN_DIR=...)
	$(PYTEST) -n $(WORKERS) charts/weave-net/tests $(ARGS)

sim-ipam: setup ## Random operations on the address rings of small clusters: SEED=300000001 SEEDS=200 OPS=1000; STATE=FILE continues an earlier run
	$(if $(COMPILED)$(STATE),$(call compiled,ipam),$(BIN)/python) -m tests.sim_ipam \
		--seed $(or $(SEED),300000001) --seeds $(or $(SEEDS),200) --ops $(or $(OPS),1000) \
		--workers $(WORKERS) $(if $(STATE),--state $(abspath $(STATE))) $(ARGS)

KERNEL_TESTS = .venv/bin/python -m pytest -q -p no:cacheprovider --color=no $(or $(TESTS),tests/debian_kernel tests/kernel/test_fast_path_tunnel.py tests/kernel/test_fast_path_outer.py)

test-debian-kernel: system build ## Tests of IPVS, SCTP, WireGuard and the fast path on Debian's kernel, in a virtual machine; needs root; BACKPORTS=1: Linux 6.12; TESTS=FILE...
	scripts/install-debian-packages machine
	@# This compiles the modules, which is much slower in the virtual machine. That one reports any error.
	-PYTHONDONTWRITEBYTECODE= $(KERNEL_TESTS) --collect-only >/dev/null
	scripts/run-on-debian-kernel -t 3000 $(if $(BACKPORTS),-b) KUBE_BIN_DIR=$(KUBE_BIN_DIR) $(KERNEL_TESTS) $(ARGS)

test-wireguard: ## The test of each push for kernel WireGuard, in a virtual machine; needs root
	@$(MAKE) --no-print-directory test-debian-kernel \
		TESTS='tests/debian_kernel/test_encrypting_router.py::test_packets_stay_encrypted_when_the_router_is_killed[IPv4-on]'

test-cgroup-v2: root setup ## Start a pod as a job of the workflows does, in a virtual machine with only cgroup v2; needs what e2e needs
	$(BIN)/python -m tests.k8s.binaries kubelet
	@$(MAKE) --no-print-directory test-debian-kernel TESTS=tests/k8s/cgroup_v2.py

test-debian-cluster: system build ## Tests of an encrypted cluster on Debian's kernel, in a virtual machine; needs root; BACKPORTS=1: Linux 6.12
	scripts/install-debian-packages machine
	@# In real time, a slow or busy machine would miss the time limits of the services.
	scripts/run-on-debian-kernel -i -t 6000 $(if $(BACKPORTS),-b) env LAB_SLOWNESS=10 .venv/bin/python -m pytest -q -p no:cacheprovider --color=no tests/lab/encryption/test_encrypted_cluster.py tests/lab/encryption/test_mixed_encryption.py tests/lab/encryption/test_nat.py tests/lab/egress/test_egress_paths.py::test_pod_leaves_through_an_encrypted_tunnel 'tests/lab/multicast/test_multicast_paths.py::test_copies_are_encrypted[False]' $(ARGS)

test-debian-sites: system build ## All kinds of traffic over the encrypted paths, on Debian's kernel in a virtual machine; needs root; BACKPORTS=1: Linux 6.12
	scripts/install-debian-packages machine
	scripts/run-on-debian-kernel -i -t 6000 $(if $(BACKPORTS),-b) env LAB_SLOWNESS=10 .venv/bin/python -m pytest -q -p no:cacheprovider --color=no tests/lab/sites/test_matrix.py -k Encrypted $(ARGS)

compare-fast-path: system build ## Compare the fast path with the normal path: 100,000 random packets, and 10,000 connections at once; needs root; ARGS='--seed 2'
	$(BIN)/python -m tests.fast_path $(ARGS)

model: ## Visit the states of the takeover protocol in small clusters; needs rustc: MILLIONS=3 adds the large scopes, with this many states at most
	mkdir -p build
	rustc --edition 2024 -O -C codegen-units=1 -o build/model tests/model_ipam/main.rs
	build/model $(MILLIONS)

$(DOCS_TOOLS)/.installed: | setup
	$(BIN)/python -m venv --clear --without-pip $(@D)
	$(BIN)/python -m pip --python $(@D)/bin/python install --quiet --disable-pip-version-check --root-user-action ignore \
		--require-hashes --no-deps --no-compile -r requirements/docs.txt
	@touch $@

docs: setup $(DOCS_TOOLS)/.installed ## Build the site of the documentation in build/docs/html, and check its links
	$(BIN)/python -m scripts.site
	@# With --quiet, --strict would not see the warnings.
	NO_MKDOCS_2_WARNING=1 $(DOCS_TOOLS)/bin/mkdocs build --strict --config-file build/docs/mkdocs.yml
	@# A page loads nothing from other sites.
	! grep -rE '<(script|img|link|iframe)[^>]* (src|href)="?(https?:)?//' --include='*.html' build/docs/html

images: ## Build the image with Docker, podman or buildah, and write its archive, chart and manifests to build/images
	scripts/build-images

version: setup ## Write the version of the file VERSION to all files that repeat it
	$(BIN)/python -m scripts.release.versions
	$(BIN)/python scripts/render-chart

release: setup ## Build all files of a release in build/release; needs root and syft
	$(BIN)/python -m scripts.release $(ARGS)

publish: ## Push the image for amd64 and arm64, and the chart, to REGISTRY=example.com/network; needs Docker, podman or buildah
	scripts/publish '$(REGISTRY)' $(ARGS)

# In a network namespace without a way out.
ENCLOSED_PYTEST = $(BIN)/python -m tests.k8s.enclosure $(PYTEST) -p no:xdist -s -v
IMAGES_IF_MISSING = [ -f "build/images/weave-net-$$(scripts/build-version).tgz" ] || scripts/build-images

e2e: root setup ## A real three-node Kubernetes on this machine; needs root, and Go or KUBE_BIN_DIR; SUITES='install policies' selects modules; NIGHTLY=1 adds the repetitions
	scripts/install-debian-packages cluster $(if $(WITH_SITES),sites) $(if $(filter %/page.py,$(E2E)),browser)
	$(IMAGES_IF_MISSING)
	$(BIN)/python -m tests.k8s.downloads
	$(if $(WITH_SITES),$(BIN)/python -m tests.outside.coredns)
	$(if $(WITH_SITES)$(findstring conformance,$(E2E)),$(BIN)/python -m tests.k8s.conformance.programs)
	$(ENCLOSED_PYTEST) --timeout 600 $(if $(NIGHTLY),,-m 'not nightly') $(E2E) $(ARGS)

e2e-migration: root setup ## Move real clusters from stand-ins of the old networks, under traffic; needs what e2e needs; ARGS='-k flannel'
	scripts/install-debian-packages cluster
	$(IMAGES_IF_MISSING)
	$(BIN)/python -m tests.k8s.downloads
	$(ENCLOSED_PYTEST) --timeout 1500 tests/k8s/migration/move.py $(ARGS)

e2e-egress: root setup ## The steps of docs/egress.md with CoreDNS, keepalived, nginx and Java, under churn and faults; needs what e2e needs, and micromamba
	scripts/install-debian-packages loads resolvers
	$(BIN)/python -m tests.outside.coredns
	$(MAKE) e2e E2E=tests/k8s/suite/egress.py

e2e-record: root setup ## The steps of docs/write-policies.md with an application of ten workloads; needs what e2e-egress needs
	scripts/install-debian-packages browser
	$(BIN)/python -m tests.outside.coredns
	$(MAKE) e2e E2E=tests/k8s/suite/record.py

e2e-kubeadm: root setup ## Clusters of real kubeadm, with a reset and a second join of their machines; needs root and KUBE_BIN_DIR
	scripts/install-debian-packages cluster
	$(IMAGES_IF_MISSING)
	$(BIN)/python -m tests.k8s.cluster download
	$(ENCLOSED_PYTEST) --timeout 900 -x tests/k8s/kubeadm/reuse.py $(ARGS)

conformance-policy: root setup images ## Conformance suites for network policies on the cluster of `make e2e`; ARGS='netpol --proxy iptables'
	scripts/install-debian-packages cluster
	$(BIN)/python -m tests.k8s.conformance $(ARGS)

clean: ## Remove everything that `setup` and the tools made
	rm -rf .venv build libs/model/src/weave_model/_build.py $(FRONT_END) $(basename $(FRONT_END)).LICENSE services/cni-shim/exec/build services/sleeve/packets/build services/gossip/copier/build .cache .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis .coverage*
	find . -name __pycache__ -prune -exec rm -rf {} + -o -name '*.egg-info' -prune -exec rm -rf {} +
