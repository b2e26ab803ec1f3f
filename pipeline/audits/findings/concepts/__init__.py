"""Find the concepts of each class, and test them and the class's whole context against controls.

The context is tested like a concept whose region is everything outside the object. `plan` chooses
the images, `work` runs the tests, and `judging` corrects them and selects the findings.
"""
