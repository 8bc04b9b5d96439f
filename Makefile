# The two main commands are `make drill` and `make test`.
# They install everything they need into `.venv` and the cache.
PYTHON ?= python3
DRILL ?= worker
DELAYS ?= instant
WORLD ?= drill
CONTROL_PLANES ?= 1
WORKER_GROUPS ?= 1
# KUBERNETES selects the version of local clusters: 1.34 or 1.37. ETCD selects their etcd (docs/local.md).
export KUBERNETES
export ETCD
# Python keeps all byte code in one folder.
# Without it, each process compiles moto and the Kubernetes client again.
unexport PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX ?= $(or $(REGROW_CACHE),$(HOME)/.cache/regrow)/bytecode
VENV := .venv
MUTATION := build/mutation
DOCS := build/docs
PAGES := README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs events lab/bench/README.md lab/bench/comparing/rows.py
RUN := $(VENV)/bin/python
LOCAL := $(RUN) -m regrow local
# These drills need a real scheduler, but no real machines (tests/light/test_drills.py).
LIGHT_DRILLS := renew-tainted renew-volumes renew-local-volumes renew-pools renew-operator \
	renew-ordinary flapping zone-autoscaler
# Without WORLD, `status`, `shell` and `down` also find a cluster that the demo has kept.
NAMED_WORLD := $(if $(filter file,$(origin WORLD)),,--world $(WORLD))
# This prints `real` if the host can run real machines, and `light` if played ones must do.
CHOOSE := $(PYTHON) -B -m lab.host.choice
# $(call apt,PACKAGES) installs packages as root on Debian or Ubuntu, and names them elsewhere.
apt = if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; \
	then apt-get update && apt-get install --yes --no-install-recommends $(1); \
	else echo "Install these packages, then run this again: $(1)" >&2; false; fi

.DEFAULT_GOAL := help
TWO_CLUSTERS := --numprocesses=2 --dist=loadgroup --no-loadscope-reorder
BY_FILE := --numprocesses=2 --dist=loadfile
OF_ITS_OWN := tests/e2e/test_leftovers.py
NEIGHBOURS := tests/e2e/test_neighbours.py

.PHONY: help python machines drill demo test test-all light_healing light programs lint unit clients released healing integration e2e e2e_control_planes drills \
	integration_aws integration_kubernetes rare_faults rare_workers rare_control_planes large_clusters existing_clusters old_etcd renewals upkeep zones workloads trials new_clusters upgrades released_clusters from_git release stock_linux debian_tools mutation docs up status down clean shell create deploy bench

help: ## what there is to do
	@grep -hE '^[a-z0-9_-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "  make %-18s %s\n", $$1, $$2}'

# Check that Python is new enough.
python:
	@$(PYTHON) -B -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))' || \
		{ echo "Regrow needs Python 3.11 or newer with its venv module (Debian: apt-get install python3-venv)." >&2; exit 1; }

$(VENV)/complete: requirements.txt requirements-dev.txt | python
	@echo "installing Python packages into $(VENV)" >&2
	@$(PYTHON) -m venv --clear $(VENV)
	@$(VENV)/bin/pip install --quiet --disable-pip-version-check uv || \
		{ echo "PyPI cannot be reached: check the network and pip's settings, then run this again." >&2; exit 1; }
	@$(VENV)/bin/uv pip install --quiet --python $(RUN) -r requirements-dev.txt || \
		$(VENV)/bin/pip install --disable-pip-version-check -r requirements-dev.txt
	@touch $@

machines: python
	@$(CHOOSE) machines >/dev/null

# For real machines, programs are compiled while Python packages are installed.
drill: python ## lose a machine of a cluster and watch it heal; without root, the demo (DRILL=worker|missed|scale-in|spot|health|volume|…; docs/drills.md has them all)
	@$(if $(filter $(DRILL),$(LIGHT_DRILLS)),exec $(MAKE) --no-print-directory drill-$(DRILL);) \
		world=$$($(CHOOSE) drill $(DRILL)) || exit; \
		if [ $$world = light ]; then exec $(MAKE) --no-print-directory demo; fi; \
		trap 'kill $$! 2>/dev/null; true' EXIT; trap 'exit 130' INT TERM; \
		$(PYTHON) -m lab.building.modules & \
		$(MAKE) --no-print-directory $(VENV)/complete && wait $$! && \
		exec $(LOCAL) drill $(DRILL) --world $(WORLD) --delays $(DELAYS)

demo: $(VENV)/complete ## see Regrow heal played machines, without root
	@$(RUN) -m regrow demo --delays $(DELAYS)

test: python ## what must hold before a change lands
	@set -e; world=$$($(CHOOSE) test); \
		$(MAKE) --no-print-directory $(VENV)/complete; \
		$(MAKE) --no-print-directory --jobs=2 --output-sync=target lint unit; \
		$(MAKE) --no-print-directory --jobs=3 --output-sync=target clients released light_healing; \
		if [ $$world = real ]; then $(MAKE) --no-print-directory healing; else \
			echo "Passed, with played machines. Left out, because this host cannot run real ones:"; \
			echo "  - make healing: joins with kubeadm, a control plane that heals, a drain of real pods"; \
			echo "  - the tests that pytest lists as skipped above"; \
			echo "'make machines' says what this host lacks."; fi

test-all: $(VENV)/complete ## every test, in parts; it continues where it stopped (PARTS="unit drill-renew": only these)
	@$(RUN) tests/parts.py $(PARTS)

release: $(VENV)/complete ## after make test-all: raise the version, record it, build the wheel and tag (VERSION=1.2.3)
	@$(RUN) -m tests.release "$(VERSION)"

# Build the programs before any test, because the first build takes minutes.
# A test that took so long would count as hanging.
programs: $(VENV)/complete
	@command -v zstd >/dev/null || $(call apt,zstd)
	@$(RUN) -m lab.building.build >/dev/null

# The images have Python 3.9, which mypy no longer supports. So infra/node is checked for 3.10.
lint: $(VENV)/complete ## style, types, import layers
	$(VENV)/bin/ruff check .
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/mypy
	$(VENV)/bin/mypy --python-version 3.10 infra/node
	PYTHONPATH=. $(VENV)/bin/lint-imports --no-logo
	$(VENV)/bin/cfn-lint infra/*/template.yaml infra/trial/spot.yaml

unit: $(VENV)/complete ## decisions, as tables and properties
	$(VENV)/bin/pytest --numprocesses=2 -m "not before_release" tests/unit tests/regrow tests/lab/unit tests/faults

# pytest runs twice, for the same reason as in `integration_aws`.
clients: $(VENV)/complete ## each client against its real other side; a cluster is created and removed
	$(VENV)/bin/pytest $(BY_FILE) tests/integration/functions
	$(VENV)/bin/pytest -m every_change tests/integration/deploy

released: $(VENV)/complete ## what users of released versions rely on
	$(VENV)/bin/pytest tests/released

light_healing: $(VENV)/complete
	$(VENV)/bin/pytest -m every_change tests/light

light: $(VENV)/complete ## the demo, and what a real scheduler does with played machines
	$(VENV)/bin/pytest tests/light

healing: machines programs ## on a real cluster: machines heal, and a drain keeps to budgets
	$(VENV)/bin/pytest -m every_change tests/e2e_control_planes

integration: ## each client and program against its real other side
	@$(MAKE) --no-print-directory integration_aws
	@$(MAKE) --no-print-directory integration_kubernetes

# pytest runs twice, because some tests extend moto for the local world.
# The other tests would see these extensions if they ran in the same process.
integration_aws: programs
	$(VENV)/bin/pytest $(BY_FILE) tests/integration/functions
	$(VENV)/bin/pytest $(BY_FILE) tests/lab/cloud tests/integration/deploy

integration_kubernetes: programs
	$(VENV)/bin/pytest $(BY_FILE) -m "not before_release" tests/integration/node
	$(VENV)/bin/pytest $(BY_FILE) tests/lab/local

# Two clusters run in parallel, because clusters mostly wait.
# A third cluster would need more inotify instances than hosts commonly allow (128).
e2e: machines programs ## drills and bad input on real clusters: two, that share the tests
	$(VENV)/bin/pytest $(TWO_CLUSTERS) -m "not before_release" --ignore=$(OF_ITS_OWN) tests/e2e
	$(VENV)/bin/pytest $(OF_ITS_OWN)

# These tests run alone, because four joining machines fully use two processors.
e2e_control_planes: machines programs ## drills of three control planes
	$(VENV)/bin/pytest -m "not before_release" tests/e2e_control_planes

drills: ## what takes minutes and hardly ever changes
	@$(MAKE) --no-print-directory rare_faults
	@$(MAKE) --no-print-directory rare_workers
	@$(MAKE) --no-print-directory rare_control_planes
	@$(MAKE) --no-print-directory large_clusters
	@$(MAKE) --no-print-directory existing_clusters
	@$(MAKE) --no-print-directory old_etcd
	@$(MAKE) --no-print-directory renewals
	@$(MAKE) --no-print-directory upkeep
	@$(MAKE) --no-print-directory zones
	@$(MAKE) --no-print-directory workloads
	@$(MAKE) --no-print-directory trials
	@$(MAKE) --no-print-directory slow_aws
	@$(MAKE) --no-print-directory new_clusters
	@$(MAKE) --no-print-directory upgrades
	@$(MAKE) --no-print-directory released_clusters
	@$(MAKE) --no-print-directory from_git

rare_faults: programs
	$(VENV)/bin/pytest --numprocesses=2 -m before_release tests/faults tests/regrow
	$(VENV)/bin/pytest -m before_release tests/integration/node

# The test of neighbours runs alone, because its neighbour would be a third cluster.
rare_workers: machines programs
	$(VENV)/bin/pytest $(TWO_CLUSTERS) -m before_release --ignore=$(NEIGHBOURS) tests/e2e
	$(VENV)/bin/pytest $(NEIGHBOURS)

rare_control_planes: machines programs
	$(VENV)/bin/pytest -m before_release tests/e2e_control_planes

# $(call stopping,WORLD) stops this world at the end of a line, also after a failure.
stopping = trap '$(LOCAL) down --world $(1) 2>&1 | grep -v "is not up"' EXIT; trap 'exit 130' INT TERM;

# tests/parts.py reads the drills of a target from its recipe, and stores a pass for each.
IN_TURN := --no-print-directory --jobs=1

large_clusters:
	@$(MAKE) $(IN_TURN) drill-storm drill-two-at-once drill-leader-marks drill-two-groups drill-scale-in-requests drill-spot-requests

existing_clusters:
	@$(MAKE) $(IN_TURN) drill-observed drill-own-join drill-same-address drill-secure-joins drill-terraform \
		drill-renew-installed drill-own-control-planes drill-own-quorum-lost drill-own-renew-one drill-own-refresh \
		drill-own-stale-survivor drill-own-no-survivor drill-own-terminating drill-own-last-voter

renewals:
	@$(MAKE) $(IN_TURN) drill-renew drill-renew-blocked drill-renew-worker-dies drill-renew-never-joins \
		drill-renew-window drill-renew-control-planes

upkeep:
	@$(MAKE) $(IN_TURN) drill-certificates drill-certificates-expired drill-etcd-full drill-own-certificates drill-go-back \
		drill-by-hand drill-rehearsal drill-all-lost-full drill-all-lost-damaged drill-all-lost-new-table

zones:
	@$(MAKE) $(IN_TURN) drill-zone-dark drill-zone-half-dark drill-zone-returns drill-zone-hosts-stay-dead \
		drill-zone-dark-alone

workloads:
	@$(MAKE) $(IN_TURN) drill-options drill-pod-roles drill-ecr drill-recipes

trials:
	@$(MAKE) $(IN_TURN) drill-trial drill-trial-stopped drill-trial-killed drill-trial-refused

slow_aws:
	@$(MAKE) $(IN_TURN) drill-slow-workers drill-slow-control-planes

new_clusters:
	@$(MAKE) $(IN_TURN) drill-from-nothing drill-real-boot

# Each drill has its own world, so that its logs have its name (build/logs after a failure).
own_world = $(shell printf %.15s $(@:drill-%=%))

drill-%: machines programs
	$(call stopping,$(own_world)) $(LOCAL) drill $* --world $(own_world)

$(LIGHT_DRILLS:%=drill-%): $(VENV)/complete
	$(VENV)/bin/pytest --capture=no tests/light/test_drills.py::test_$(subst -,_,$(@:drill-%=%))

drill-own-control-planes: machines programs
	$(LOCAL) drill own-control-planes --world $(own_world) --delays aws

drill-certificates drill-certificates-expired drill-etcd-full: machines programs
	$(call stopping,$(own_world)) $(LOCAL) drill $(@:drill-%=%) --world $(own_world) --control-planes 3

drill-two-groups: machines programs
	$(call stopping,$(own_world)) \
		$(LOCAL) up --world $(own_world) --control-planes 3 --worker-groups 2 && \
		$(LOCAL) drill worker --world $(own_world) && \
		$(LOCAL) drill control-plane --world $(own_world)

# The first drill makes the world, and only `renew` gives it Services.
drill-slow-workers: SLOW_DRILLS = renew worker scale-in spot
drill-slow-control-planes: SLOW_DRILLS = control-plane all-lost
drill-slow-workers drill-slow-control-planes: machines programs
	$(call stopping,$(own_world)) for drill in $(SLOW_DRILLS); do \
		$(LOCAL) drill $$drill --world $(own_world) --delays slow || exit; done

drill-all-lost: machines programs
	$(VENV)/bin/pytest -k all-lost tests/e2e_control_planes

old_etcd: machines $(VENV)/complete
	KUBERNETES=1.34 ETCD=3.5 $(LOCAL) drill own-quorum-lost

# This drill builds its own Kubernetes versions, so it does not need `programs`.
upgrades: machines $(VENV)/complete
	$(LOCAL) drill upgrade-kubernetes --world drills-upgrade

released_clusters: machines programs
	for commit in $$($(RUN) -c 'from lab.releases import RELEASES; print(*RELEASES)'); do \
		RELEASED=$$commit $(LOCAL) drill from-release --world from-$$commit || exit; done

# pip installs the last commit, so a pass would say nothing about later changes.
from_git: machines programs
	@test -z "$$(git status --porcelain -- . ':!tests/passed.json')" || { echo "Commit your changes first." >&2; exit 1; }
	PACKAGE=git+file://$$PWD $(LOCAL) drill from-nothing --world from-git

stock_linux: programs debian_tools
	$(RUN) -m tests.stock_linux.guest

drill-real-boot: machines debian_tools

debian_tools:
	@{ command -v qemu-system-x86_64 && command -v mmdebstrap && command -v mke2fs; } >/dev/null || \
		$(call apt,qemu-system-x86 mmdebstrap debian-archive-keyring e2fsprogs)

$(MUTATION)/complete: requirements-mutation.txt $(VENV)/complete
	@rm -rf $(MUTATION)
	@$(VENV)/bin/pip install --quiet --disable-pip-version-check --target $(MUTATION) -r requirements-mutation.txt
	@touch $@

mutation: $(MUTATION)/complete ## which small changes of what decides no test notices (MUTATE=quorum|guards|…: one set)
	@PYTHONPATH=$(MUTATION) $(RUN) tests/mutation.py $(MUTATE)

$(DOCS)/complete: requirements-docs.txt | python
	@echo "installing MkDocs into $(DOCS)/venv" >&2
	@$(PYTHON) -m venv --clear $(DOCS)/venv
	@$(DOCS)/venv/bin/pip install --quiet --disable-pip-version-check -r requirements-docs.txt
	@touch $@

docs: $(DOCS)/complete ## the manual as a site with a search, in build/docs/site
	@rm -rf $(DOCS)/pages && mkdir $(DOCS)/pages
	@tar cf - $(PAGES) | tar xf - -C $(DOCS)/pages
	$(DOCS)/venv/bin/mkdocs build --strict
	@echo "To read it: $(PYTHON) -m http.server --bind 127.0.0.1 --directory $(DOCS)/site"

up: machines $(VENV)/complete ## a local cluster with Regrow deployed (CONTROL_PLANES=3 WORKER_GROUPS=2: a larger one)
	@$(LOCAL) up --world $(WORLD) --delays $(DELAYS) --control-planes $(CONTROL_PLANES) --worker-groups $(WORKER_GROUPS)

status: $(VENV)/complete ## the worlds and their machines
	@$(LOCAL) status $(NAMED_WORLD)

shell: $(VENV)/complete ## a prompt inside the world, with kubectl and AWS set
	@$(LOCAL) shell $(NAMED_WORLD)

down: $(VENV)/complete ## stop the local cluster, keep its logs
	@$(LOCAL) down $(NAMED_WORLD)

clean: $(VENV)/complete ## stop and remove every local world
	@$(LOCAL) clean

create: $(VENV)/complete ## a whole cluster in the AWS account of your environment: make create CLUSTER=file.toml
	@$(RUN) -m infra.create $(CLUSTER)

deploy: $(VENV)/complete ## Regrow alone, for a cluster that is there: make deploy CLUSTER=name
	@$(RUN) -m infra.deploy --cluster $(CLUSTER)

bench: $(VENV)/complete ## measure what lab/bench/README.md claims
	@$(RUN) -m bench
