# Submit to the job server of a running Ray cluster (ray start --head). This needs the cluster's token.
_target_: pixel_quorum.runtime.submission.ray.RayJobs
address: http://127.0.0.1:8265  # The URL of the cluster's dashboard.
working_dir: .  # The directory with your own code, whose files are uploaded unless git ignores them or they are data. Checkpoints are left out if all paths of the command are absolute. null uploads nothing.
include: []  # More files and directories to upload, as in include=[data/demo].
most_mb: 50  # The size limit of the upload in MB.
gpus: 0  # The number of GPUs that the cluster must have.
growing: false  # Set this if the cluster starts nodes on demand. Missing resources are then only a warning.
pip: []  # The packages that the cluster installs for the job.
