# The commands for developing leftfold. Each sets up what it needs, so any can be run first.

PYTHON ?= python3
VENV ?= .venv
DIST ?= dist
BIN := $(VENV)/bin
PIP := PYTHONWARNINGS=ignore flock $(VENV)/.lock $(BIN)/pip install --quiet --disable-pip-version-check
# What `make test` runs, if not the whole suite: paths, or other arguments of pytest.
TESTS :=
# Many tests wait for disks, elections and timeouts, so two workers per core keep the cores busy.
WORKERS ?= $(shell expr 2 '*' $$(nproc))
# Without cached bytecode, every process that a test starts would compile leftfold again.
unexport PYTHONDONTWRITEBYTECODE
IS_SUPPORTED := import sys, sysconfig; sys.exit(sys.version_info < (3, 15) or bool(sysconfig.get_config_var("Py_GIL_DISABLED")))
GET_PYTHON := leftfold needs Python 3.15 with the GIL: get it with 'uv python install 3.15' or from python.org, remove any older $(VENV), and run make with PYTHON=python3.15.
HEADERS := $(addprefix -I,$(sort $(dir $(shell find shm runtime actors -name '*.h'))))

.PHONY: build
build: $(VENV)/.built

# leftfold and its own dependencies, which is all that the demo needs.
$(VENV)/.installed: pyproject.toml shm/build_extensions.py $(shell find shm runtime actors -name '*.[ch]')
	@test "$$(uname)" = Linux || { echo "Developing leftfold needs Linux: elsewhere, build the image of tools/deployment/Containerfile." >&2; exit 1; }
	@command -v cc >/dev/null || { echo "leftfold needs a C compiler: apt install gcc (or clang)." >&2; exit 1; }
	@$(if $(wildcard $(BIN)/python),$(BIN)/python,$(PYTHON)) -c '$(IS_SUPPORTED)' || { echo "$(GET_PYTHON)" >&2; exit 1; }
	@echo "Building leftfold in $(VENV), which takes up to a minute."
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	@$(PIP) --no-compile --editable .
	@touch $@

$(VENV)/.dev: pyproject.toml | $(VENV)/.installed
	@echo "Installing the packages for development."
	@$(PIP) --no-compile --group dev
	@for group in lua age faster-fifo iceoryx2; do \
		$(PIP) --no-compile --only-binary=:all: --group $$group 2>/dev/null || \
			echo "No wheel for $$group was found for this Python, so the tests that need it will be skipped."; \
	done
	@touch $@

$(VENV)/.built: $(VENV)/.installed $(VENV)/.dev
	@touch $@

.PHONY: wheel
wheel:
	@$(PYTHON) -c '$(IS_SUPPORTED)' || { echo "$(GET_PYTHON)" >&2; exit 1; }
	$(PYTHON) -m tools.deployment.wheels $(DIST)

# Caches the bytecode. Otherwise all workers would compile the same tests and libraries at once.
$(VENV)/.compiled: $(VENV)/.dev | $(VENV)/.built
	@$(BIN)/python -m compileall -q -j 0 -x 'typing|new_project' actors raft runtime shm tools
	@$(BIN)/pytest --collect-only -qq $(or $(TESTS),tests/actors tests/raft tests/runtime) >/dev/null & \
		$(if $(TESTS),,$(BIN)/pytest --collect-only -qq $(addprefix --ignore=tests/,actors raft runtime) >/dev/null;) wait
	@touch $@

.PHONY: bytecode
bytecode: build $(VENV)/.compiled

.PHONY: test
test: bytecode
	$(BIN)/pytest -p run_report -n $(WORKERS) --dist worksteal -q $(TESTS)

.PHONY: check
check: build
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/basedpyright --pythonpath $(BIN)/python
	PYTHONPATH=tools/typing $(BIN)/lint-imports
	PYTHONPATH=tests/support $(BIN)/python -m javascript
	@python_headers=$$($(BIN)/python -c 'import sysconfig; print(sysconfig.get_path("include"))'); \
	for source in $(shell find shm runtime actors tools -name '*.c'); do \
		echo "cc $$source"; \
		$(CC) -std=gnu11 -O3 -Wall -Wextra -Werror -fvisibility=hidden -fsyntax-only $(HEADERS) \
			-I$$python_headers $$source || exit 1; \
	done

# Regenerates the reference, and builds the manual as a site in build/site. It fails on a broken link.
.PHONY: docs
docs: build
	@$(PIP) --group docs
	$(BIN)/python -m leftfold.tools.reference docs
	rm -rf build/manual && mkdir -p build/manual && cp -r --parents *.md tests/README.md docs build/manual && mv build/manual/docs/index.rst build/manual
	$(BIN)/sphinx-build -q -W -c docs build/manual build/site

.PHONY: demo
demo: $(VENV)/.installed
	$(BIN)/leftfold demo

.PHONY: campaign
campaign: build
	$(BIN)/pytest -p run_report -m "campaign and not long" -n $(WORKERS) --dist worksteal -q

# LEFTFOLD_CAMPAIGN=full runs every case, and LEFTFOLD_SEED repeats a run: see tests/support/long_run.py.
.PHONY: long
long: export LEFTFOLD_CAMPAIGN ?= short
long: bytecode
	@$(PIP) --no-compile --group frameworks --group persistence
	$(BIN)/pytest -p run_report -p long_run -m long -n $(WORKERS) --dist loadgroup --no-loadscope-reorder \
		-v --tb=short -rsfE --durations=50 $(TESTS)
	$(if $(TESTS),,$(MAKE) sanitize SANITIZE=--mutations)

# SANITIZE=--short runs the part that CI runs, SANITIZE=--mutations only the fuzzers' targets, and
# SANITIZE=PATH only those tests.
.PHONY: sanitize
sanitize: build
	PYTHONPATH=tests/support $(BIN)/python -m sanitized $(SANITIZE)

# FUZZ="resp --seconds 600" chooses fuzzers, and the CPU time of each.
.PHONY: fuzz
fuzz: build
	@$(PIP) --only-binary=:all: --group fuzz 2>/dev/null || \
		{ echo "The fuzzers need atheris, which has no build for this Python yet. Meanwhile, run: make sanitize SANITIZE=--mutations" >&2; exit 1; }
	PYTHONPATH=tests/support $(BIN)/python -m fuzzers $(FUZZ)

.PHONY: bench
bench: build
	@for benchmark in $(filter-out __init__,$(basename $(notdir $(sort $(wildcard tools/benchmarks/*.py))))); do \
		echo "$$benchmark"; $(BIN)/python -m leftfold.tools.benchmarks.$$benchmark || exit 1; \
	done
