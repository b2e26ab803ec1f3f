# An embedded Ray on this machine
address: null
actors: null  # null: one per GPU, else one per `threads` CPU cores
threads: 2  # torch threads of a CPU actor
gpus_per_actor: 1.0  # 0.5: two actors share a GPU
cpu_actors: 0  # actors without a GPU beside those with one
placement_timeout_s: 600
image_deadline_s: 3600  # an image whose own share of the time is more counts as hung: its actor is replaced
tries: 3  # deaths of a worker process before its image is given up
grace_s: 30  # after SIGTERM, Ctrl-C or the time limit, seconds to finish what is under way
time_limit_s: null  # stop in time for a job's own limit, as after SIGTERM
