# The commands of this repository. `make run` and `make test` need a Debian 12 with git, make and python3-venv.

# The system's interpreter where it will do: Debian builds it with profile-guided optimisation, which is worth a third.
PYTHON ?= $(shell /usr/bin/python3 -c 'import ensurepip, sys; assert sys.version_info >= (3, 11); print(sys.executable)' \
	2>/dev/null || echo python3)
VENV := .venv
BIN := $(VENV)/bin
CONFIG ?= config/demo.toml
# A stamp per set of packages: nothing is installed again until pyproject.toml changes.
INSTALLED := $(VENV)/.installed
INSTALLED_TEST := $(VENV)/.installed-test
INSTALLED_BENCH := $(VENV)/.installed-bench

.PHONY: run test test-long soak golden oracle simulate fuzz check bench clean bytecode

run: $(INSTALLED) bytecode
	@exec $(BIN)/ordinal run $(CONFIG)

check: $(INSTALLED_TEST)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-cache --no-logo

# In two lanes; tests/conftest.py says what may run beside each other.
test: check system-packages bytecode
	$(BIN)/pytest -m "not long and not soak" --numprocesses 2 --dist loadgroup --no-loadscope-reorder

test-long: $(INSTALLED_TEST) system-packages bytecode
	$(BIN)/pytest -m "long and not soak"

# Not in CI: the full kill matrix, every simulator mutation and 2,000 simulator seeds.
soak: $(INSTALLED_TEST) system-packages bytecode
	$(BIN)/pytest -m soak

# Record the golden files of a new decoder version (docs/internals/decoder-versions.md).
golden: $(INSTALLED_TEST)
	$(BIN)/python -m tests.golden $(if $(NEW_INPUTS),--new-inputs)

# The matcher against its slow replica for as long as one likes: make oracle STEPS=1000000 SEED=100
oracle: $(INSTALLED_TEST)
	ORACLE_STEPS=$(or $(STEPS),100000) ORACLE_SEED=$(or $(SEED),0) $(BIN)/pytest -q tests/exchange/symbol_partition/matching/test_matcher_against_oracle.py

# The whole venue in simulated time, on simulated machines that fail: make simulate SEEDS=2000 SEED_START=0
simulate: $(INSTALLED_TEST)
	$(BIN)/python -m tests.simulation --seeds $(or $(SEEDS),1000) --start $(or $(SEED_START),0)

# Frames that keep to no rule, through everything of a gateway that reads them: make fuzz FRAMES=1000000 SEED=0
fuzz: $(INSTALLED_TEST)
	$(BIN)/python -m tests.fuzzing --frames $(or $(FRAMES),100000) --seed $(or $(SEED),0)

# Some of it: make bench ONLY=codec,venue
# Compare with another commit in alternating runs: make bench BASELINE=HEAD~1
bench: $(INSTALLED_BENCH) bytecode
	$(BIN)/python -m bench $(if $(ONLY),--only $(ONLY)) $(if $(BASELINE),--baseline $(BASELINE))

# A venue starts a dozen processes at once: none of them should compile what the others compile too.
bytecode: | $(BIN)/pip
	@$(BIN)/python -m compileall -q exchange gateway operations

clean:
	rm -rf $(VENV) build ./*.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis

# What an installation that was cut short has left counts as installed for pip, though half of it is missing.
define install
	@test ! -e $(VENV)/.installing || $(PYTHON) -m venv --clear $(VENV)
	@touch $(VENV)/.installing
	@echo 'installing packages into $(VENV): this takes about half a minute, and not again until pyproject.toml changes'
	$(BIN)/pip install --quiet --disable-pip-version-check --editable '$(1)'
	@rm $(VENV)/.installing
	@touch $@ $(INSTALLED)
endef

$(INSTALLED): pyproject.toml | $(BIN)/pip
	$(call install,.)

$(INSTALLED_TEST): pyproject.toml | $(BIN)/pip
	$(call install,.[test])

$(INSTALLED_BENCH): pyproject.toml | $(BIN)/pip
	$(call install,.[bench])

$(BIN)/pip:
	@command -v $(PYTHON) >/dev/null || { echo 'missing: python3 (Debian: apt-get install python3 python3-venv)' >&2; exit 1; }
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' \
		|| { echo 'missing: Python 3.11 or later (make PYTHON=python3.12 chooses another)' >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null \
		|| { echo 'missing: the venv module (Debian: apt-get install python3-venv)' >&2; exit 1; }
	$(PYTHON) -m venv $(VENV)

# docker-compose checks docker-compose.yml, and needs no container engine for that. Where it cannot be installed the
# tests say what they leave out.
.PHONY: system-packages
system-packages:
	@command -v docker-compose >/dev/null || test "$$(id -u)" != 0 || ! command -v apt-get >/dev/null \
		|| { apt-get update -qq && apt-get install -y -qq --no-install-recommends docker-compose; } >/dev/null 2>&1 \
		|| echo 'docker-compose could not be installed'
