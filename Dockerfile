# GPU image: `docker run --gpus all pixel-quorum quickstart`, or as the image of
# a Ray cluster's nodes, where `pixel-quorum submit submit=ray` runs jobs (docs/clusters.md).
# Any Debian or Ubuntu that packages Python 3.14 will do: torch brings its own CUDA. NVIDIA's bases
# would refuse to start on a GeForce whose driver is older than their CUDA, even if torch supports it.
ARG BASE=ubuntu:26.04
FROM ${BASE} AS system

# A long run on a GPU compiles its network, which needs g++ and Python's headers.
# KubeRay's health checks need wget, and sources such as `pipe:curl ...` need curl.
# KubeRay starts Ray in a login shell, for which Debian resets the PATH.
RUN apt-get update \
 && apt-get install -y --no-install-recommends \
    python3.14 python3.14-venv python3.14-dev g++ ca-certificates curl wget libgl1 \
    libglib2.0-0t64 tini \
 && rm -rf /var/lib/apt/lists/* \
 && useradd --create-home --uid 10001 quorum \
 && chmod 755 /home/quorum \
 && install -d -o quorum /opt/pixel-quorum /data \
 && printf '%s\n' 'export PATH=/opt/pixel-quorum/.venv/bin:$PATH' \
    '. /opt/pixel-quorum/jobs/user_folders.sh' > /etc/profile.d/pixel-quorum.sh

# Only these lists reach the next stage, so other edits of pyproject.toml install nothing again.
FROM system AS requirements
COPY pyproject.toml /
RUN mkdir /requirements && python3.14 -c "import pathlib, tomllib; \
file = tomllib.loads(pathlib.Path('/pyproject.toml').read_text()); \
lists = file['project']['optional-dependencies']; \
lists['core'] = file['project']['dependencies'] + file['build-system']['requires']; \
[pathlib.Path('/requirements', name).write_text('\n'.join(lists[name])) for name in lists]"

FROM system
# Kubernetes can verify only of a number that it is not root.
USER 10001
WORKDIR /opt/pixel-quorum
COPY --from=requirements /requirements requirements
COPY --chown=quorum constraints.txt ./
# docs/clusters.md explains these two arguments.
ARG EXTRAS=captum,clip,cluster,corruptions,demo,dicom,heic,http,lora,query,segment-anything,shapiq,sweep,tensorboard,tiff,zarr
ARG TORCH=
# A chosen PyTorch replaces the pinned one. OpenCV comes last, because the extra `corruptions`
# overwrites it with a build that has no superpixels.
RUN python3.14 -m venv .venv \
 && if [ -n "$TORCH" ]; then \
      .venv/bin/pip install --no-cache-dir $TORCH \
      && sed -i '/^# PyTorch/,$d' constraints.txt \
      && .venv/bin/pip list --format=freeze | grep -E '^torch(vision)?==' >> constraints.txt; \
    fi \
 && .venv/bin/pip install --no-cache-dir -c constraints.txt \
    $(printf ' -r requirements/%s' core $(echo "$EXTRAS" | tr , ' ')) \
 && .venv/bin/pip install --no-cache-dir -c constraints.txt --force-reinstall --no-deps \
    opencv-contrib-python-headless

# Ray's dashboard and job server run code for whoever reaches them: ask for a token.
# Even with its usage statistics disabled, a Ray head posts once, so it gets a closed port.
# GKE mounts the driver at /usr/local/nvidia, and leaves it to the image to name that folder.
# NVIDIA's container runtime mounts the driver only if the last two variables ask for it.
ENV PATH=/opt/pixel-quorum/.venv/bin:$PATH:/usr/local/nvidia/bin \
    RAY_AUTH_MODE=token \
    RAY_USAGE_STATS_ENABLED=0 \
    RAY_USAGE_STATS_REPORT_URL=http://127.0.0.1:9/ \
    LD_LIBRARY_PATH=/usr/local/nvidia/lib64${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH} \
    NVIDIA_VISIBLE_DEVICES=all \
    NVIDIA_DRIVER_CAPABILITIES=compute,utility

# A Ray node is well while its cluster answers, any other container while its process lives
HEALTHCHECK --interval=60s --timeout=30s --start-period=60s --retries=3 \
 CMD test ! -e /tmp/ray/ray_current_cluster \
  || /opt/pixel-quorum/jobs/entrypoint.sh ray health-check --address "$(cat /tmp/ray/ray_current_cluster)"

# Linux drops the signals for which process 1 has no handler, and Python has none while it starts.
ENTRYPOINT ["tini", "-s", "--", "/opt/pixel-quorum/jobs/entrypoint.sh"]
CMD ["run", "--help"]

# An edit of the sources repeats only the following steps.
COPY --chown=quorum pyproject.toml README.md LICENSE ./
COPY --chown=quorum conf conf
COPY --chown=quorum jobs jobs
COPY --chown=quorum pipeline pipeline
# Any user may read the sources, whatever the umask of the checkout. With the file in-container,
# commands warn of results that are on no volume.
RUN pip install --no-cache-dir --no-deps --no-build-isolation --no-index -e . \
 && python -m compileall -q pipeline jobs \
 && find conf jobs pipeline ! -perm -o=r -exec chmod a+rX {} + \
 && touch .venv/in-container
