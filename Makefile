# leftfold: every command a developer needs. Each sets up what it needs and can be run first.

PYTHON ?= python3
VENV ?= .venv
DIST ?= dist
BIN := $(VENV)/bin
# Many tests wait for disks, elections and time-outs: twice as many as cores keep the cores busy.
WORKERS ?= $(shell expr 2 '*' $$(nproc))
# Without bytecode on disk, every process that a test starts would compile leftfold again.
unexport PYTHONDONTWRITEBYTECODE
HEADERS := $(addprefix -I,$(sort $(dir $(shell find shm runtime actors -name '*.h'))))

.PHONY: build
build: $(VENV)/.built

$(VENV)/.built: pyproject.toml shm/build_extensions.py $(shell find shm runtime actors -name '*.[ch]')
	@test "$$(uname)" = Linux || { echo "leftfold needs Linux: elsewhere, build the image of tools/deployment/Containerfile." >&2; exit 1; }
	@command -v cc >/dev/null || { echo "leftfold needs a C compiler: apt install gcc (or clang)." >&2; exit 1; }
	@echo "Building in $(VENV), which takes a minute or so."
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	@PYTHONWARNINGS=ignore flock $(VENV)/.lock $(BIN)/pip install --quiet --disable-pip-version-check 'pip>=25.1'
	@PYTHONWARNINGS=ignore flock $(VENV)/.lock $(BIN)/pip install --quiet --disable-pip-version-check --no-compile --editable . --group dev
	@touch $@

.PHONY: wheel
wheel:
	$(PYTHON) tools/deployment/wheels.py $(DIST)

# Without bytecode, all workers would compile the same tests and libraries at the same time.
$(VENV)/.compiled: $(VENV)/.built
	@$(BIN)/pytest --collect-only -qq tests/actors tests/raft tests/runtime >/dev/null & \
		$(BIN)/pytest --collect-only -qq tests/system tests/tools tests/shm >/dev/null; wait
	@touch $@

.PHONY: test
test: $(VENV)/.compiled
	$(BIN)/pytest -n $(WORKERS) --dist worksteal -q

.PHONY: check
check: build
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/basedpyright --pythonpath $(BIN)/python
	PYTHONPATH=tools/typing $(BIN)/lint-imports
	@for source in $(shell find shm runtime actors tools -name '*.c'); do \
		echo "cc $$source"; \
		$(CC) -std=gnu11 -O3 -Wall -Wextra -Werror -fvisibility=hidden -fsyntax-only $(HEADERS) \
			-DPy_LIMITED_API=0x030B0000 -I$$($(BIN)/python -c 'import sysconfig; print(sysconfig.get_path("include"))') \
			$$source || exit 1; \
	done

# Regenerates the reference, and builds the manual as a site in build/site. A broken link fails it.
.PHONY: docs
docs: build
	@$(BIN)/pip install --quiet --disable-pip-version-check --group docs
	$(BIN)/python -m leftfold.tools.reference docs
	rm -rf build/manual && mkdir -p build/manual && cp -r *.md docs build/manual && mv build/manual/docs/index.rst build/manual
	$(BIN)/sphinx-build -q -W -C -D project=leftfold -D html_title=leftfold -D extensions=myst_parser -D html_theme=furo \
		-D myst_heading_anchors=4 -D highlight_language=python -D html_show_copyright=0 \
		-D suppress_warnings=misc.highlighting_failure build/manual build/site

.PHONY: demo
demo: build
	$(BIN)/leftfold demo

.PHONY: campaign
campaign: build
	$(BIN)/pytest -m "campaign and not long" -n $(WORKERS) --dist worksteal -q

.PHONY: long
long: build
	$(BIN)/pytest -m long -q

.PHONY: bench
bench: build
	@for benchmark in $(filter-out __init__,$(basename $(notdir $(sort $(wildcard tools/benchmarks/*.py))))); do \
		echo "$$benchmark"; $(BIN)/python -m leftfold.tools.benchmarks.$$benchmark || exit 1; \
	done
