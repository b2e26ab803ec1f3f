# Run the job on one exclusive Slurm node, and requeue it until it is done.
_target_: pipeline.submission.slurm.Slurm
folder: runs/submitted  # Each job gets a subdirectory here with its script, log and exit status. The nodes must share it.
partition: null
account: null
gpus: 1  # The GPUs to request on the node. 0 requests none.
time: "24:00:00"  # The time limit, at which the job stops in order and is requeued.
notice_s: 120  # The job is asked to stop this many seconds before the time limit or a preemption.
setup: []  # Shell lines to run before the job, such as: module load cuda
options: []  # More options for sbatch, such as: --qos=long
