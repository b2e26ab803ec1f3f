# Two commands: `make quickstart` shows a result, `make test` checks the project.
VERSION := $(shell cat .python-version)
PYTHON ?= python$(VERSION)
VENV ?= .venv
BIN := $(VENV)/bin
OUT ?= runs/quickstart
# Many tests wait for other processes, so three testers keep two cores busy.
TESTERS ?= 3
PYTEST := OMP_NUM_THREADS=1 $(BIN)/python -m pytest -n $(TESTERS) --no-loadscope-reorder
PLAIN := not gpu and not slow and not browser
# Containers set this variable, and each test process would then compile the project anew.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help setup quickstart undesirable answers test test-all test-slow fuzz faults hosts cluster image lint format docs notebooks reference benchmark clean

help: ## this list
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/'

setup: $(VENV)/.ready build/typing/pixel_quorum ## a virtual environment with everything

# pyright does not read the mapping of pipeline/ to pixel_quorum in pyproject.toml, so it needs this link.
build/typing/pixel_quorum:
	@mkdir -p $(@D) && ln -sfn ../../pipeline $@

# This replaces an environment of another version of Python.
$(BIN)/python$(VERSION):
	$(if $(filter $(VERSION).%,$(shell $(PYTHON) --version 2> /dev/null)),,$(error Python $(VERSION) is needed. \
	Get it with `uv python install $(VERSION)` or from python.org, or give its path as PYTHON=<path>))
	$(PYTHON) -m venv --clear $(VENV)

$(VENV)/.demo: pyproject.toml constraints.txt | $(BIN)/python$(VERSION)
	$(BIN)/python -m pip install --quiet --upgrade pip
	@echo "installing (PyTorch is a large download) ..."
	$(BIN)/python -m pip install --quiet -c constraints.txt -e '.[demo]'
	@touch $@

$(VENV)/.ready: $(VENV)/.demo
	@echo "installing what tests and checks need ..."
	$(BIN)/python -m pip install --quiet -c constraints.txt -e '.[demo,dev,docs]'
# imagecorruptions-imaug and grad-cam bring other builds of opencv, in the same folder but without superpixels
	$(BIN)/python -m pip install --quiet -c constraints.txt --force-reinstall --no-deps opencv-contrib-python-headless
	@touch $@

quickstart: $(VENV)/.demo ## compare attribution methods on six photographs
	$(BIN)/pixel-quorum quickstart out=$(OUT)

undesirable: $(VENV)/.demo ## find the pixels that stand in the true class's way
	$(BIN)/pixel-quorum demo
	$(BIN)/pixel-quorum undesirable experiment=undesirable_demo
	$(BIN)/pixel-quorum aggregate out=runs/undesirable

answers: setup ## explain a box, a region and a word of small networks that are trained on digits
	$(BIN)/pixel-quorum answers
	$(BIN)/pixel-quorum aggregate out=runs/answers

test: setup ## the quick tests: the main job from tars to W&B, and a little of every package
	$(PYTEST) -m 'not thorough and $(PLAIN)' @tests/quick.txt

# Together with `test`, this target leaves out the quick tests.
QUICK := $(filter test,$(MAKECMDGOALS))
test-all: setup $(QUICK) ## all tests but those that are slow or need a GPU or a browser
	$(PYTEST) -m '$(if $(QUICK),thorough and )$(PLAIN)'

test-slow: setup ## everything that .ci/run leaves out and that needs no GPU; takes hours
# These three lines install Slurm, the other servers and buildah. Where that fails, tests are skipped with the reason.
	-$(BIN)/python -m tests.support.servers
	-$(BIN)/python -m tests.support.hosts
	-$(BIN)/python -m tests.support.image
	WORKER_HOSTS=4 $(PYTEST) -rsfE -m 'slow and not gpu and not browser'
	.ci/wheel test_every_job

fuzz: setup ## read tens of thousands of generated tars, images, settings and result files
	FUZZ=1 $(BIN)/python -m pytest tests/data/test_generated_inputs.py tests/core/storage/test_generated_files.py tests/runtime/config/test_generated_overrides.py

faults: setup ## kill processes of real runs, which takes a while
	$(BIN)/python -m pytest -m slow -s tests/runtime/run/test_faults.py

hosts: setup ## test faults of simulated hosts, their network and their object store; needs root
	@$(BIN)/python -m tests.support.hosts
	WORKER_HOSTS=4 $(BIN)/python -m pytest -m '' -n 3 -rPsf tests/runtime/run/test_hosts.py
	$(BIN)/python -m pytest -m slow tests/runtime/submission/test_*_on_hosts.py

cluster: setup ## install Slurm, S3 and Kubernetes' API server, and submit jobs to them and to Ray; needs root
	-$(BIN)/python -m tests.support.servers
	$(BIN)/python -m pytest -m slow -rsfE tests/runtime/submission --ignore-glob='*_on_hosts.py'

image: setup ## build the container image and test it, with Docker or else as root with buildah; needs 20 GB
	$(BIN)/python -m tests.support.image
	$(BIN)/python -m pytest -m slow -rPsfE tests/jobs/test_built_image.py

lint: setup ## ruff, pyright, import-linter
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/pyright --pythonpath $(BIN)/python
	$(BIN)/lint-imports

format: setup ## ruff, with its fixes
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

docs: setup ## the manual as a website in build/site; a broken link or anchor is an error
# An incremental build would not check the links of unchanged pages.
	rm -rf build/site build/doctrees
	$(BIN)/python -m sphinx --quiet --fail-on-warning --conf-dir docs/website --doctree-dir build/doctrees . build/site
	@echo "Open build/site/index.html."

notebooks: setup ## renew the outputs that are stored in the notebooks
	$(BIN)/python -m docs.notebooks

reference: setup ## write docs/reference from conf/ and the schemas
	$(BIN)/python -m docs.reference
	$(BIN)/python -m docs.labels

benchmark: setup ## time the search against a naive implementation
	$(BIN)/python -m benchmarks.moxi --every 28

clean: ## remove runs and packed data
	rm -rf runs data outputs multirun
