"""The distributed run: it turns settings into stored rows. No other package imports Ray.

A good order in which to read the modules:

1. `session`: one run from start to end. Its runs share a `locked_directory`, a `driver_model` and a
   `session_display`.
2. `plan`, `stored_state` and `reconcile`: which stored rows count. `current_rows` carries out that
   decision, and `worklist` lists the images that lack rows.
3. `schedule`: which actor gets which images.
4. `driver`: the event loop that carries out the schedule, on Ray's `actors` or a `local_pool`.
5. `worker_core` and `image_pipeline`: the work inside one worker.
6. `user_code` and `trials`: the version of the user's code. The driver asks an `examiner` at one of
   the `examination_sites`, which makes the `trial_calls`.

Terms:
    driver: The process of the command. It hands out images and keeps counts, but holds no rows.
    worker, actor: A Ray process that has loaded the model and computes rows.
    durable: Written to the run directory, so that it survives the death of its worker.
    staged, sealed: A worker first stages rows in small files, and later seals them into a part.
    part: One Parquet file of the results.
    variant: The value that distinguishes the rows of one method on one image, such as the
        objective.
"""
