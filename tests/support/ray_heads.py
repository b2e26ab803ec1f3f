"""Keep the Ray heads that tests start from contacting any other host."""

from pathlib import Path


def build_offline_environment(home: Path) -> dict[str, str]:
    """Create a private home directory, and return the variables for `ray start --head`.

    Even with its dashboard and its usage statistics disabled, a head asks the clouds' metadata
    addresses and posts to Ray's usage server. It skips the requests if it finds the settings of a
    cluster launcher, and its post goes to a closed port on loopback.
    """
    home.mkdir(parents=True, exist_ok=True)
    (home / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    return {
        "HOME": str(home),
        "RAY_USAGE_STATS_ENABLED": "0",
        "RAY_USAGE_STATS_REPORT_URL": "http://127.0.0.1:9/",
    }
