"""Judge the verdict on public data sets with known, natural flaws, and wholly fine-tuned models.

Modules:
    sets: The data sets, what is known about them, and their division into class folders.
    training: Fine-tunes the models.
    copies: The search for copies of training images, beside other tools and a plain loop.
    subjects: The coverage of intervals and the false failure groups, over resamples of slides.
"""
