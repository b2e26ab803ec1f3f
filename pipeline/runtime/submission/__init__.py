"""Submit a job to a background process, a Ray cluster, Kubernetes or Slurm.

Each backend is a frozen dataclass in its own module that implements `Backend`. `lifecycle` holds
the actions that users request (submit, wait, stop), which work the same way on every backend.
`status` reports on submissions, and lists them.
`job_code` and `job_inputs` decide whether two submissions would do the same work.
"""

from .backend import Backend, Job, State

__all__ = ["Backend", "Job", "State"]
