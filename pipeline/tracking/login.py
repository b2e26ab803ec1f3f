"""Whether W&B lets us in, by whichever of its logins: a key in the environment, netrc or settings,
an identity token's file; of wandb.ai or of a server of one's own (WANDB_BASE_URL)."""

import os

import wandb

from pipeline.errors import UsageError

OFF = ("offline", "dryrun", "disabled")


def require_login(otherwise: str) -> None:
    """Raise UsageError unless there is a login; `otherwise` says what to do without one. Neither a
    server nor whoever sits at the terminal is asked."""
    if (mode := os.environ.get("WANDB_MODE", "").lower()) in OFF:
        raise UsageError(f"WANDB_MODE={mode} keeps W&B from its server; unset it, or {otherwise}")
    try:
        wandb.setup(settings=wandb.Settings(silent=True))  # else it asks who we are, to tell us
        known = wandb.login(prompt=False, verify=False)
    except wandb.Error as error:
        raise UsageError(f"W&B: {error}; mend it, or {otherwise}") from None
    if not known:
        server = os.environ.get("WANDB_BASE_URL")
        where = f" for {server}" if server else ""
        raise UsageError(
            f"there is no W&B login{where}; run wandb login, set WANDB_API_KEY or "
            f"WANDB_IDENTITY_TOKEN_FILE, or {otherwise}"
        )
