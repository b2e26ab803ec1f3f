"""Compare two runs row by row, to see how much orders, predictions and AUCs have drifted.

- `matching` pairs the rows of the two runs, and counts the rows without a partner.
- `drift` computes the differences of each pair, with the statistics of `order_similarity`.
- `agreement` averages the differences for each game, method and objective.
- `page` shows the images that drifted most.

Following the `compare` command, the first run is called `out` and the second run `against`.
"""
