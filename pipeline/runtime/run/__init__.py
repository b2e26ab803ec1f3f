"""The distributed run: it turns settings into stored rows. No other package imports Ray.

A good order in which to read the modules:

1. `session`: one run from start to end. Its runs share a `locked_directory`, a `driver_model` and a
   `session_display`.
2. `request`: the requested results and images. The package `user_code` adds the version of the
   user's code.
3. The package `reuse`: which stored rows count, and which images lack rows.
4. `schedule`: which worker gets which images.
5. `driver`: the event loop that carries out the schedule, after `speed_advice` and `gpu_trial`.
6. The package `workers`: their placement, their pools, and the work inside one worker.

Terms:
    driver: The process of the command. It hands out images and keeps counts, but holds no rows.
    worker, actor: A Ray process that has loaded the model and computes rows.
    durable: Written to the run directory, so that it survives the death of its worker.
    staged, sealed: A worker first stages rows in small files, and later seals them into a part.
    part: One Parquet file of the results.
    variant: The value that distinguishes the rows of one method on one image, such as the
        objective.
"""
