"""Simulate the schedule of 1.28 million images on 1,000 workers, some of which fail.

python -m benchmarks.large_schedule
"""

import resource

from tests.support.simulation import SimulatedCluster, draw_costs

N_IMAGES = 1_280_000


def main() -> None:
    """Print the utilisation of the workers and the cost of the schedule."""
    cost_n = draw_costs(N_IMAGES, crashing=[77, 9000, N_IMAGES // 2], hanging=[5000])
    cluster = SimulatedCluster(
        cost_n, actors=1000, window=8, deadline_s=200.0, kill_every_s=60, stragglers=0.02
    )
    busy = cluster.compute_utilisation(cluster.run())
    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    print(f"{len(cluster.computed):,} images are done, and {len(cluster.given_up)} were given up.")
    print(f"The workers are busy for {busy:.1%} of the time.")
    print(f"The schedule takes {1e6 * cluster.driver_s / N_IMAGES:.0f} microseconds per image.")
    print(f"The simulation takes {peak_mb:.0f} MB.")


if __name__ == "__main__":
    main()
