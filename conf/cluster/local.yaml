# Start an embedded Ray on this machine.
address: null  # The address of a Ray cluster to join. null starts Ray on this machine.
actors: null  # The number of workers. null fills the GPUs, or else the CPU cores. 0 computes in the command's own process, without Ray, so that debuggers work.
threads: null  # The PyTorch threads of each worker. null takes 2. It takes 1 if no node has two cores, or if a comparison of methods has the images and the memory for more workers.
gpus_per_actor: null  # The GPUs of each worker. With 0.5, two workers share a GPU. With 0, no GPU is used. null takes 1, or lets several workers share a GPU in a large comparison of methods, if a trial shows that one cannot keep it busy.
cpu_actors: 0  # The number of CPU workers to start in addition to the GPU workers.
nodes: null  # The number of worker nodes to which an autoscaling cluster should grow. null plans for its present nodes.
node_cpus: null  # The CPU cores of each of these nodes. null takes those of the largest present node.
node_gpus: null  # The GPUs of each of these nodes. null takes those of the largest present node.
placement_timeout_s: 600  # The seconds to wait for the first worker before the run fails.
image_deadline_s: 3600  # An image that uses more seconds of a worker's time counts as hung, and the worker is replaced.
tries: 3  # An image is given up after it has crashed this many workers.
grace_s: 30  # The seconds to finish the images in flight after SIGTERM, Ctrl-C or the time limit.
time_limit_s: null  # The run stops as after SIGTERM, early enough to end within this many seconds.
