# GPU image: `docker run --gpus all pixel-quorum quickstart`, or as the image of
# a Ray cluster's nodes, where `pixel-quorum submit submit=ray` runs jobs (docs/clusters.md).
# Any Debian or Ubuntu with Python 3.11 to 3.14 will do: torch brings its own CUDA.
ARG BASE=nvidia/cuda:13.0.1-base-ubuntu24.04
FROM ${BASE}

# KubeRay's health checks need wget, and sources such as `pipe:curl ...` need curl.
RUN apt-get update \
 && apt-get install -y --no-install-recommends \
    python3 python3-venv python3-dev ca-certificates curl wget libgl1 libglib2.0-0 \
 && rm -rf /var/lib/apt/lists/* \
 && useradd --create-home --uid 10001 quorum \
 && install -d -o quorum /opt/pixel-quorum /data

USER quorum
WORKDIR /opt/pixel-quorum
COPY --chown=quorum pyproject.toml constraints.txt README.md LICENSE ./
COPY --chown=quorum pixel_quorum pixel_quorum
COPY --chown=quorum pipeline pipeline
COPY --chown=quorum jobs jobs
COPY --chown=quorum conf conf
# docs/clusters.md explains these two arguments.
ARG EXTRAS=captum,clip,cluster,corruptions,demo,dicom,heic,http,lora,query,segment-anything,shapiq,sweep,tensorboard,tiff,zarr
ARG TORCH=
# A chosen PyTorch replaces the pinned one. OpenCV comes last, because the extra `corruptions`
# overwrites it with a build that has no superpixels.
RUN python3 -m venv .venv \
 && if [ -n "$TORCH" ]; then \
      .venv/bin/pip install --no-cache-dir $TORCH \
      && sed -i -E '/^torch(vision)?==/d' constraints.txt \
      && .venv/bin/pip list --format=freeze | grep -E '^torch(vision)?==' >> constraints.txt; \
    fi \
 && .venv/bin/pip install --no-cache-dir -c constraints.txt -e ".[$EXTRAS]" \
 && .venv/bin/pip install --no-cache-dir -c constraints.txt --force-reinstall --no-deps \
    opencv-contrib-python-headless \
 && .venv/bin/python -m compileall -q pixel_quorum pipeline jobs

# Ray's dashboard and job server run code for whoever reaches them: ask for a token
ENV PATH=/opt/pixel-quorum/.venv/bin:$PATH \
    RAY_AUTH_MODE=token \
    RAY_USAGE_STATS_ENABLED=0

# A Ray node is well while its cluster answers, any other container while its process lives
HEALTHCHECK --interval=60s --timeout=30s --start-period=60s --retries=3 \
 CMD test ! -e /tmp/ray/ray_current_cluster \
  || ray health-check --address "$(cat /tmp/ray/ray_current_cluster)"

ENTRYPOINT ["/opt/pixel-quorum/jobs/entrypoint.sh"]
CMD ["jobs.run", "--help"]
