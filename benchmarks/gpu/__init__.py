"""Measure what a search sends to a GPU and what it costs the host, with or without a GPU.

    python -m benchmarks.gpu /data/imagenet-val vit_tiny --images 500
    python -m benchmarks.gpu /data/imagenet-val vit_tiny --images 64 --real  # Check the replay.
    python -m benchmarks.gpu /data/imagenet-val resnet18 --baseline ../an-earlier-checkout
    python -m benchmarks.gpu /data/imagenet-val vit_tiny --pixels 224 --device cuda

The answers of the model are recorded once, and an interrupted recording continues. A replay runs
the real searches through the real engine, with a GPU's batching, and answers them from the
recording. It fails if a search requests anything else. Calls and rows are counted exactly. One in
`--stride` calls of a program is also computed, which gives its operations, its arithmetic, and the
difference between its values and the recorded values.

Such a call is then launched again without its arithmetic. Its time on the host is the CPU time of
that launch, including the interception of each operation, plus `--launch-us` for each operation.
The estimate assumes that the card does the arithmetic of `--rate` whole images in a second, that a
kernel takes at least `--launch-us`, and that `--cores` workers take turns on it without a loss.

With `--device cuda`, one worker runs for real, and its speed and busy share are measured.
"""
