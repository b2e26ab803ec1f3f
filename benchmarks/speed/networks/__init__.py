"""The networks that benchmarks give to the commands of any checkout."""
