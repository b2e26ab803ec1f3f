# Compute all images.
method: null  # The method to test.
against: null  # The method to compare it with.
objective: insertion  # insertion | deletion
quantity: auc_probability  # auc_probability | auc_top1
margin: 0.0  # Methods that differ by no more than this count as equal.
alpha: 0.05  # The probability of a wrong decision on all images. The earlier tests together add at most a tenth of it.
seed: 0  # The seed of the random order of the images.
