"""Time the whole job, from tars to AUCs, beside Captum with Quantus, and compare the results.

    pip install --no-deps quantus==0.6.0 cachetools  # Its build of OpenCV would replace ours.
    python -m benchmarks.whole_job /data/imagenet-val --images 50
    python -m benchmarks.whole_job /data/imagenet-val --images 30 --metric rise

Both sides compute Grad-CAM, saliency and input x gradient for the predicted class of --model, and
the insertion and the deletion curve of each, over 49 patches or in RISE's 224 steps.
`benchmarks.whole_job.estimates` times the same job with `curve_points`.

Each run is a new process that may use all cores, so run nothing else meanwhile. Ours is
`pixel-quorum run`, including Ray and the report, at its default settings. The peer is one process,
whose network has its batch norms folded and its channels last, which is its fastest plain form. The
CPU seconds show how much of the lead remains if the peer is split into processes too. On a busy
machine, only they are meaningful, and both sides should get one thread:

    OMP_NUM_THREADS=1 python -m benchmarks.whole_job /data/imagenet-val \\
        --set cluster.actors=1 cluster.threads=1
"""
