"""The statistics of the method `banzhaf_pairs`.

- `regression` fits a game by its players and their pairs, and defines the notation.
- `prior` estimates the penalties of that regression from the data.
- `measurement` tests the strongest pairs, and measures the fit on held-out coalitions.
- `details` is the stored form of those measurements.
"""
