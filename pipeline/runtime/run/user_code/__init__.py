"""Try the user's functions, plugins and network before a run, and determine their version.

`versions` adds the version to a plan, from the source code and from the stored `trials`. For a
trial, the driver asks an `examiner` at one of the `examination_sites`, which makes the
`trial_calls`. `caller_trials` has the Python process that started the command repeat them.
"""
