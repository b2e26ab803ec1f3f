"""Answers whose evidence is known: a box, a region or a word about a digit in a picture.

It lies in the digit's cell, so the first player of an explanation is right or wrong.
"""
